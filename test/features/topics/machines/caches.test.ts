// Tests that a topic's caches regain the space of the messages that they evict or drop.

import { expect, it, vi } from 'vitest'
import { Certificates } from '../../../../protocol/features/topics/gossip/certificates.ts'
import { MessageStore } from '../../../../protocol/features/topics/gossip/store.ts'
import { REPLAY_MS } from '../../../../protocol/features/topics/limits.ts'
import type { TopicMessage } from '../../../../protocol/features/topics/message.ts'
import { ReplayLog } from '../../../../protocol/features/topics/relay/replay-log.ts'
import { START_TIME_MS } from '../../../sim/simulator.ts'
import { toyCertificate, toyMessage } from '../toy-messages.ts'

const certificate = toyCertificate(1, START_TIME_MS)
const messages = Array.from({ length: 30 }, (_, index) =>
  toyMessage(certificate, START_TIME_MS + index, { bodyBytes: 50_000 }),
)
const ids = messages.map(({ id }) => id)

it("a relay's replay log keeps its full capacity after it has overflowed", () => {
  const log = new ReplayLog()
  for (const message of messages) {
    log.add(message, START_TIME_MS)
  }

  expect(ids.filter((id) => log.has(id))).toEqual(ids.slice(-10))
})

it("a subscriber's cache keeps its full capacity after it has overflowed", () => {
  const store = new MessageStore(520_000)
  for (const message of messages) {
    store.cache(message)
  }

  expect(store.recentIds()).toEqual(ids.slice(-10))
})

it('a dropped message does not shorten the wait of others for their certificate', () => {
  const emit = vi.fn()
  const wants = { recordAnnouncement() {}, markFound() {} }
  const certificates = new Certificates(wants as never, emit)
  const receive = (from: string, message: TopicMessage, afterMs: number) =>
    certificates.verifyWhenPossible({ from, message, isFlooded: false }, START_TIME_MS + afterMs)
  const junk = toyMessage(toyCertificate(2, START_TIME_MS), START_TIME_MS)
  const message = toyMessage(certificate, START_TIME_MS)

  while (emit.mock.calls.length === 0) {
    receive('mallory', junk, 0)
  }
  receive('mallory', message, 0)
  expect(emit.mock.calls.map(([{ kind }]) => kind)).toEqual(['drop', 'drop'])

  // Each arrival discards the messages that have waited for `REPLAY_MS`.
  receive('ada', message, REPLAY_MS - 1)
  receive('bob', junk, REPLAY_MS)
  certificates.addVerified(certificate)

  expect(emit.mock.lastCall).toMatchObject([{ kind: 'checkMessage', from: 'ada' }])
})
