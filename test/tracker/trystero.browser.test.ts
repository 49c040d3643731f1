// Trystero's unmodified torrent strategy in Chromium, against a real edge.

import type * as Trystero from '@trystero-p2p/torrent'
import { expect, it, onTestFinished } from 'vitest'
import { TestBrowser } from '../support/browser.ts'
import { LocalEdge } from '../support/local-edge.ts'
import { pageScript } from '../support/page-script.ts'

declare const library: typeof Trystero

/** Runs in the page. Sends the name to each peer, and collects the names that arrive. */
function join({ url, name }: { url: string; name: string }): string[] {
  const config = { appId: 'test', relayConfig: { urls: [url] }, rtcConfig: { iceServers: [] } }
  const room = library.joinRoom(config, 'room')
  const names: string[] = []
  const action = room.makeAction<string>('name', { onMessage: (other) => void names.push(other) })
  room.onPeerJoin = () => void action.send(name)
  return names
}

const isConnected = () =>
  Object.values<WebSocket>(library.getRelaySockets())[0]?.readyState === WebSocket.OPEN

it('Trystero clients: exchange data, and meet a new peer after the edge is killed', async () => {
  const [edge, browser] = await Promise.all([LocalEdge.start(), TestBrowser.launch()])
  onTestFinished(() => browser.close().finally(() => edge.stop()))
  const content = await pageScript(
    'library',
    "export { getRelaySockets, joinRoom } from '@trystero-p2p/torrent'",
  )
  async function start(name: string) {
    const page = await browser.page()
    await page.addScriptTag({ content })
    const names = await page.evaluateHandle(join, { url: `ws://127.0.0.1:${edge.port}/compat/tracker`, name })
    // If an offer fails, the next one follows an interval later.
    const hears = (other: string) =>
      expect.poll(() => names.jsonValue(), { timeout: 70_000 }).toContain(other)
    return { page, hears }
  }
  const [alice, bob] = [await start('alice'), await start('bob')]
  await Promise.all([alice.hears('bob'), bob.hears('alice')])

  await bob.page.close()
  await edge.kill()
  await expect.poll(() => alice.page.evaluate(isConnected)).toBe(false)
  await edge.up()
  await alice.page.waitForFunction(isConnected)
  const carol = await start('carol')
  await Promise.all([alice.hears('carol'), carol.hears('alice')])
})
