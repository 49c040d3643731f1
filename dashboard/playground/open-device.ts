// A device is a hidden iframe with its own clients, whose connections we can cut separately.

import { orAborted } from '../../protocol/core/base/promises.ts'

/**
 * Runs a script of the build in a new device, and resolves to the global `device` that it defines.
 * The signal removes the device. To its clients, that is the same as a tab that is closed.
 */
export function openDevice<Device>(
  script: string,
  name: string,
  signal: AbortSignal,
): Promise<Device> {
  signal.throwIfAborted()

  const iframe = document.createElement('iframe')
  iframe.name = name
  iframe.hidden = true
  signal.addEventListener('abort', () => iframe.remove())

  return orAborted(startDevice<Device>(iframe, script), signal)
}

/**
 * Adds a blank iframe to the page, and runs the device's script in it. `srcdoc` would be shorter,
 * but in such an iframe Firefox ESR 153 does not count WebSockets as `connect-src 'self'`
 * (2026-12-28).
 */
async function startDevice<Device>(iframe: HTMLIFrameElement, file: string): Promise<Device> {
  await new Promise((resolve) => {
    iframe.onload = resolve
    document.body.append(iframe)
  })

  const iframeWindow = iframe.contentWindow as Window & { device?: Device }
  const script = iframeWindow.document.createElement('script')
  script.type = 'module'
  script.src = new URL(file, location.href).href
  await new Promise((resolve) => {
    script.onload = resolve
    script.onerror = resolve
    iframeWindow.document.head.append(script)
  })

  if (iframeWindow.device === undefined) {
    throw new Error(`${script.src} could not be loaded`)
  }

  return iframeWindow.device
}
