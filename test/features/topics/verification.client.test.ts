// Tests a subscriber whose own cryptography fails. The tests of the public API are in
// test/contract/topics.

import { afterAll, beforeAll, expect, it, onTestFinished, vi } from 'vitest'
import { TopicCodec } from '../../../client/features/topics/codec.ts'
import { newRoom } from '../../support/clients/clients.ts'
import { reportOf } from '../../support/clients/report.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import { subscribe } from './subscribers.ts'

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start()
})
afterAll(() => edge.stop())

it('reports its own failure to verify a message', async () => {
  const ada = await subscribe(edge.url, newRoom())
  const bob = await subscribe(edge.url, ada.topic.name)
  const checkMessage = vi.spyOn(TopicCodec.prototype, 'checkMessage')
  checkMessage.mockRejectedValue(new Error('out of memory'))
  onTestFinished(() => checkMessage.mockRestore())

  await ada.topic.send('Hello')

  await expect
    .poll(() => reportOf(bob.waypost).failures?.['topics: verifying a message']?.last)
    .toBe('Error: out of memory')
})
