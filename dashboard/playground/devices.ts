// The playground's devices, and the state of the network between them. A device is a hidden iframe
// with its own clients, whose connections we can cut separately.

import { orAborted } from '../../protocol/core/base/promises.ts'
import type { Device } from './device/main.ts'

/** What is cut: all direct connections, all connections to the edge, or all of Bob's. */
export type Outage = 'direct' | 'edge' | 'bob'

export class Devices {
  readonly #byName = new Map<string, Device>()
  readonly #outages = new Set<Outage>()
  readonly #onChange: () => void

  constructor(onChange: () => void) {
    this.#onChange = onChange
  }

  get outages(): ReadonlySet<Outage> {
    return this.#outages
  }

  /** Opens a device, to which all current and later outages apply. The signal removes it. */
  async add(name: string, signal: AbortSignal): Promise<Device> {
    signal.addEventListener('abort', () => this.#byName.delete(name))
    const device = await openDevice(name, signal)

    this.#byName.set(name, device)
    this.#applyOutages()
    return device
  }

  cut(outage: Outage): void {
    this.#outages.add(outage)
    this.#applyOutages()
  }

  restore(outage: Outage): void {
    this.#outages.delete(outage)
    this.#applyOutages()
  }

  #applyOutages(): void {
    for (const [name, { network }] of this.#byName) {
      const isOffline = this.#outages.has('bob') && name === 'Bob'
      network.setReach({
        edge: !this.#outages.has('edge') && !isOffline,
        peers: !this.#outages.has('direct') && !isOffline,
      })
    }

    this.#onChange()
  }
}

/** The signal removes the device. To its clients, that is the same as a tab that is closed. */
export function openDevice(name: string, signal: AbortSignal): Promise<Device> {
  signal.throwIfAborted()

  const iframe = document.createElement('iframe')
  iframe.name = name
  iframe.hidden = true
  signal.addEventListener('abort', () => iframe.remove())

  return orAborted(startDevice(iframe), signal)
}

/**
 * Adds a blank iframe to the page, and runs the device's script in it. `srcdoc` would be shorter,
 * but in such an iframe Firefox ESR 153 does not count WebSockets as `connect-src 'self'`
 * (2026-12-28).
 */
async function startDevice(iframe: HTMLIFrameElement): Promise<Device> {
  await new Promise((resolve) => {
    iframe.onload = resolve
    document.body.append(iframe)
  })

  const iframeWindow = iframe.contentWindow as Window & { device?: Device }
  const script = iframeWindow.document.createElement('script')
  script.type = 'module'
  script.src = new URL('playground-device.js', location.href).href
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
