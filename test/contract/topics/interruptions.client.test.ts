// Tests publishers whose edge fails, or whose estimate of the edge's clock becomes wrong.

import { setTimeout as sleep } from 'node:timers/promises'
import { afterAll, beforeAll, expect, it, onTestFinished, vi } from 'vitest'
import { openTopic } from '../../../client/features/topics/index.ts'
import { subscribe } from '../../features/topics/subscribers.ts'
import { newRoom, openClient } from '../../support/clients/clients.ts'
import { FlakyProxy } from '../../support/network/flaky-proxy.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

let first: LocalEdge
let second: LocalEdge
beforeAll(async () => {
  first = await LocalEdge.start()
  second = await LocalEdge.start()
})
afterAll(() => Promise.all([first.stop(), second.stop()]))

it('emits missed when a publisher arrives that has sent messages at another edge', async () => {
  const name = newRoom()
  const proxy = await FlakyProxy.before(Number(new URL(first.url).port))
  onTestFinished(() => proxy.close())
  const bob = await subscribe(second.url, name)
  const ada = await openTopic(await openClient([proxy.url, second.url]), name).ready

  // A message from the first second of a subscription may predate it, and does not count as lost.
  await sleep(2_000)
  await ada.send('Sent at the first edge')

  // For five seconds, the publisher would simply send the message again.
  await sleep(7_000)
  proxy.refuse()
  proxy.cut()

  await expect.poll(() => bob.topic.size).toBe(2)
  await expect.poll(() => bob.missed.mock.calls.length).toBe(1)
  expect(bob.messages).toEqual([])
})

it('dates a message again that the relay refuses as stale', async () => {
  const name = newRoom()
  const ada = await subscribe(first.url, name)
  const bob = await subscribe(first.url, name)

  // Both clocks jump together, so the client cannot tell before it sends.
  for (const clock of [Date, performance]) {
    const realNow = clock.now.bind(clock)
    const now = vi.spyOn(clock, 'now').mockImplementation(() => realNow() + 60_000)
    onTestFinished(() => now.mockRestore())
  }

  await ada.topic.send('After the jump')

  await bob.has('After the jump')
})
