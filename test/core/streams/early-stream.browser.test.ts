// Tests a stream that is opened as soon as its sender has joined, while the receiver is still
// loading the code for streams.

import { afterAll, beforeAll, expect, it } from 'vitest'
import type { Peer } from '../../../client/index.ts'
import { newRoom } from '../../support/clients/clients.ts'
import { TestBrowser } from '../../support/pages/browser.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

declare global {
  /** The number of bytes that arrived. This global exists only in the receiving page. */
  var received: Promise<number>
}

let edge: LocalEdge
let browser: TestBrowser

beforeAll(async () => {
  ;[edge, browser] = await Promise.all([
    LocalEdge.start(),
    TestBrowser.launch({ asPublished: true }),
  ])
})
afterAll(async () => {
  await browser?.close()
  await edge?.stop()
})

it('a stream that opens while the receiver is still loading the code for streams arrives completely', async () => {
  const [receiver, sender] = await Promise.all([browser.page(), browser.page()])
  const where = [edge.url, newRoom()] as const
  await receiver.evaluate(async ([url, name]) => {
    const room = await sdk.createClient({ edge: url, relayOnly: true }).room(name).ready
    globalThis.received = new Promise((resolve, reject) => {
      room.channel('bytes').on('stream', async ({ readable }) => {
        new Response(readable).arrayBuffer().then(({ byteLength }) => resolve(byteLength), reject)
      })
    })
  }, where)

  await sender.evaluate(async ([url, name]) => {
    const room = await sdk.createClient({ edge: url, relayOnly: true }).room(name).ready
    const to = room.peers[0] ?? (await new Promise<Peer>((resolve) => room.on('join', resolve)))
    const stream = await room.channel('bytes').open({ to })
    await new Blob([new Uint8Array(1_000_000)]).stream().pipeTo(stream.writable)
  }, where)

  expect(await receiver.evaluate(() => received)).toBe(1_000_000)
})
