// Tests a sender that joins and leaves while another member is disconnected, using a real edge.

import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest'
import { newRoom, openClient } from '../../support/clients.ts'
import { FlakyProxy } from '../../support/flaky-proxy.ts'
import { LocalEdge } from '../../support/local-edge.ts'

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start()
})
afterAll(() => edge.stop())

it.for([
  ['emits `missed` without a peer if another member joined and left in the meantime', true],
  ['does not emit `missed` if nobody joined in the meantime', false],
] as const)('a room that reconnects %s', async ([, hasVisitor]) => {
  const proxy = await FlakyProxy.before(Number(new URL(edge.url).port))
  onTestFinished(() => proxy.close())
  const name = newRoom()
  await (await openClient(edge.url)).join(name)
  const room = await (await openClient(proxy.url)).join(name)
  const missed: unknown[] = []
  room.on('missed', (peer) => missed.push(peer))
  const isBack = new Promise<void>((resolve) =>
    room.on('state', (state) => state === 'connected' && resolve()),
  )
  proxy.goSilent()
  if (hasVisitor) {
    const visit = await (await openClient(edge.url)).join(name)
    await visit.channel('chat').send('hello')
    await visit.close()
  }
  proxy.cut()
  proxy.speak()
  await isBack
  await expect.poll(() => missed).toEqual(hasVisitor ? [undefined] : [])
})
