// Opens a tab that a test can really hide, so that Chromium throttles its timers and gives it no
// animation frames. Playwright prevents that in its own pages: it starts Chromium without
// throttling, and makes every page believe that it has the focus.

import { once } from 'node:events'
import { type ConnectOverCDPTransport, chromium, type Page } from 'playwright-core'
import { onTestFinished } from 'vitest'
import { freePort } from '../servers/local-edge.ts'
import { launchOptions } from './browser.ts'

const FLAGS_AGAINST_THROTTLING = [
  '--disable-background-timer-throttling',
  '--disable-backgrounding-occluded-windows',
  '--disable-renderer-backgrounding',
]

/** Opens an empty, visible page in a separate Chromium, which closes when the test ends. */
export async function openHideablePage(): Promise<Page> {
  const [options, port] = await Promise.all([launchOptions(), freePort()])
  const browser = await chromium.launch({
    ...options,
    args: [...options.args, `--remote-debugging-port=${port}`],
    ignoreDefaultArgs: FLAGS_AGAINST_THROTTLING,
  })
  onTestFinished(() => browser.close())

  const connection = await chromium.connectOverCDP(await connectWithoutFocusEmulation(port))
  return connection.contexts()[0]!.newPage()
}

/** Playwright 1.66 has no option against emulated focus, so we reverse its command on the way. */
async function connectWithoutFocusEmulation(port: number): Promise<ConnectOverCDPTransport> {
  const response = await fetch(`http://127.0.0.1:${port}/json/version`)
  const socket = new WebSocket((await response.json()).webSocketDebuggerUrl)
  await once(socket, 'open')

  const transport: ConnectOverCDPTransport = {
    send(command: { readonly method?: string }) {
      const emulatesFocus = command.method === 'Emulation.setFocusEmulationEnabled'
      const sent = emulatesFocus ? { ...command, params: { enabled: false } } : command
      socket.send(JSON.stringify(sent))
    },
    close: () => socket.close(),
  }
  socket.onmessage = ({ data }) => transport.onmessage?.(JSON.parse(data))
  socket.onclose = () => transport.onclose?.()

  return transport
}

/** Minimizes the window of a page from `openHideablePage`, and waits until it is throttled. */
export async function hide(page: Page): Promise<void> {
  const session = await page.context().newCDPSession(page)
  const { windowId } = await session.send('Browser.getWindowForTarget')
  await session.send('Browser.setWindowBounds', { windowId, bounds: { windowState: 'minimized' } })

  await page.evaluate(async () => {
    const tick = () => new Promise((resolve) => setTimeout(resolve, 10))

    // A throttled page runs its timers once a second.
    for (let tries = 0; tries < 3_000; tries++) {
      const beganAtMs = performance.now()
      await tick()
      if (document.hidden && performance.now() - beganAtMs > 900) {
        return
      }
    }

    throw new Error('the page is not throttled')
  })
}
