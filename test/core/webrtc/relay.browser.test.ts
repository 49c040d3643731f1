// Tests a browser on a network that blocks UDP. All traffic goes through the relay, and the status
// reports the reason.

import { afterAll, beforeAll, expect, it } from 'vitest'
import { TestBrowser } from '../../support/pages/browser.ts'
import { openPair } from '../../support/pages/page-client.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

let edge: LocalEdge
let browser: TestBrowser

beforeAll(async () => {
  ;[edge, browser] = await Promise.all([
    LocalEdge.start(),
    TestBrowser.launch({ webrtcBlocked: true }),
  ])
})
afterAll(async () => {
  await browser?.close()
  await edge?.stop()
})

it('pages without WebRTC send everything through the relay', async () => {
  const [alice, bob] = await openPair(browser, edge.url)
  expect(await alice.sends('to one', { to: bob })).toBe('relay')
  expect(await alice.sends('unreliable', { to: bob, reliable: false })).toBe('relay')
  expect(await alice.sends('to all')).toBe('relay')

  for (const message of ['to one', 'unreliable', 'to all']) {
    await bob.receives(message)
  }

  // A megabyte takes many relayed frames. The sender stays within the edge's limits, so no frame is
  // refused.
  const areIntact = bob.page.evaluate(
    () =>
      new Promise((resolve) => {
        const isIntact = (bytes: Uint8Array) => bytes.every((byte, i) => byte === ((i * 7) & 255))
        tab.room.channel<Uint8Array>('bytes').on('message', (bytes) => resolve(isIntact(bytes)))
      }),
  )

  await alice.page.evaluate(() =>
    tab.room.channel('bytes').send(new Uint8Array(1_000_000).map((_, i) => i * 7)),
  )
  expect(await areIntact).toBe(true)
})

// Chromium takes about twenty seconds to give up on a direct connection.
it('pages without WebRTC report why they have no direct connection', async () => {
  const [alice, bob] = await openPair(browser, edge.url)
  await alice.sends('hello', { to: bob })
  const notDirect = () => bob.page.evaluate(() => tab.waypost.status().links[0]?.notDirect)
  await expect.poll(notDirect, { timeout: 40_000 }).toMatch(/^(no-path|ice-failed)$/)
})
