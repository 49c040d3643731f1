// Tests peer exchange between browsers whose only edge is killed. Carol recommends a second edge to
// Bob, who passes it on to Alice over their direct link.

import { afterAll, beforeAll, expect, it } from 'vitest'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { TestBrowser } from '../../support/pages/browser.ts'
import { PageClient } from '../../support/pages/page-client.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

const OTHER_SECRET = { PASS_SECRET: toBase64url(crypto.getRandomValues(new Uint8Array(32))) }

let first: LocalEdge
let second: LocalEdge
let browser: TestBrowser

beforeAll(async () => {
  ;[first, second, browser] = await Promise.all([
    LocalEdge.start(),
    LocalEdge.start({ vars: OTHER_SECRET }),
    TestBrowser.launch(),
  ])
})
afterAll(async () => {
  await browser?.close()
  await first?.stop()
  await second?.stop()
})

const recommendedEdges = async (peer: PageClient) =>
  ((await peer.report()).edges ?? []).flatMap(({ url, discovered }) => (discovered ? [url] : []))

it('learns of another edge over a direct link after its own edge fails', async () => {
  const [alice, bob, carol] = [
    await PageClient.open(browser),
    await PageClient.open(browser),
    await PageClient.open(browser),
  ]

  // Alice and Bob connect before either knows of a second edge. Carol then meets Bob in another
  // room.
  await Promise.all([alice.joins(first.url, 'both'), bob.joins(first.url, 'both')])
  await alice.reaches(bob, 'direct')
  await bob.reaches(alice, 'direct')
  await carol.joins([first.url, second.url], 'others')
  await bob.page.evaluate(async () => void (await tab.waypost.room('others').ready))
  await expect.poll(() => recommendedEdges(bob)).toEqual([`${second.url}/`])
  expect(await recommendedEdges(alice)).toEqual([])

  await first.kill()

  for (const peer of [bob, alice]) {
    await expect
      .poll(async () => (await peer.report()).edge, { timeout: 80_000 })
      .toBe(`${second.url}/`)
  }

  expect(await recommendedEdges(alice)).toEqual([`${second.url}/`])
  await expect
    .poll(() => alice.page.evaluate(() => tab.room.state), { timeout: 30_000 })
    .toBe('online')
  await carol.page.evaluate(async () => void (await tab.waypost.room('both').ready))
  await expect
    .poll(() => alice.page.evaluate(() => tab.room.peers.length), { timeout: 30_000 })
    .toBe(2)
}, 180_000)
