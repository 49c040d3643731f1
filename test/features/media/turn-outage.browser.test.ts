// Tests that a call in Chromium recovers together with a real TURN server.

import { expect, it } from 'vitest'
import { TURN_SECRET, TurnServer } from '../../support/network/turn-server.ts'
import { TestBrowser } from '../../support/pages/browser.ts'
import { needs } from '../../support/requirements.ts'
import { freePort, LocalEdge } from '../../support/servers/local-edge.ts'
import { createCaller, waitForMedia, waitUntilBlocked } from './caller.ts'

it('connects a `relayOnly` call that began while TURN was down', needs('coturn'), async () => {
  await using stack = new AsyncDisposableStack()

  // A refused TCP connection ends the browser's attempt at once. Over UDP, its own retransmissions
  // would bridge an outage as short as this one.
  const port = await freePort()
  const vars = { TURN_URLS: `turn:127.0.0.1:${port}?transport=tcp`, TURN_SECRET, ICE_SERVERS: '[]' }
  const edge = stack.adopt(await LocalEdge.start({ vars }), (edge) => edge.stop())
  const browser = stack.adopt(await TestBrowser.launch(), (browser) => browser.close())

  const pair = [await createCaller(await browser.page()), await createCaller(await browser.page())]
  for (const caller of pair) {
    await caller('join', edge.url, 'outage', { relayOnly: true })
    await caller('share', { width: 160, height: 120 })
  }

  await Promise.all(pair.map((caller) => waitUntilBlocked(caller, 'turn-unreachable')))
  stack.adopt(await TurnServer.start(port), (turn) => turn.stop())

  for (const caller of pair) {
    await waitForMedia(caller)
    await expect.poll(() => caller('blockages')).toEqual([])
  }
})
