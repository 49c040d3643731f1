// Tests that a topic's caches regain the space of the messages that they evict.

import { expect, it } from 'vitest'
import { MessageStore } from '../../protocol/topics/gossip/store.ts'
import { ReplayLog } from '../../protocol/topics/relay/replay-log.ts'
import { START_TIME_MS } from '../sim/simulator.ts'
import { toyCertificate, toyMessage } from './toy-messages.ts'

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
