// Tests the inbox machine's priorities, and its limits against hostile senders.

import { expect, it } from 'vitest'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { findFate, RUNS_MAX, type Run, withFate } from '../../protocol/mail/acknowledgement.ts'
import type { Heading } from '../../protocol/mail/envelope-content.ts'
import { HELD_PARTS_MAX, InboxMachine, STREAMS_PER_PEER_MAX } from '../../protocol/mail/inbox.ts'

/** Returns the effects of the first parts of these messages, each of which has `count` parts. */
function receive(headings: readonly Partial<Heading>[], count = 1) {
  const from = 'ada' as PeerId
  const arrivals = headings.map((fields, index) => {
    const heading: Heading = {
      id: String(index),
      stream: 'stream',
      priority: 'normal',
      number: index + 1,
      oldest: 1,
      expiresAtMs: 1_000,
      after: [],
      ackKey: 'key',
      ...fields,
    }
    const part = { heading, index: 0, count, bytes: new Uint8Array(1) }
    return {
      from,
      device: from,
      accessKey: undefined,
      via: 'mailbox',
      part,
      isBlocked: false,
    } as const
  })

  const inbox = new InboxMachine({ streams: [], parts: [], messages: [] }, (nowMs) => nowMs)
  return inbox.receive({ kind: 'arrived', arrivals }, 0)
}

it('delivers by priority, and in order within each priority', () => {
  const priorities = ['low', 'normal', 'critical', 'low', 'high', 'critical'] as const
  const effects = receive(priorities.map((priority) => ({ priority, stream: priority })))

  const delivered = effects.flatMap((effect) =>
    effect.kind === 'deliver' ? effect.message.id : [],
  )
  expect(delivered.join()).toBe('2,5,4,1,0,3')
})

it('holds a limited number of parts of messages that are never completed', () => {
  const effects = receive(Array(HELD_PARTS_MAX + 3).fill({}), 2)

  expect(effects.filter(({ kind }) => kind === 'dropped')).toHaveLength(3)
})

it('remembers a limited number of streams for each peer', () => {
  const effects = receive(Array.from({ length: 100 }, (_, index) => ({ stream: String(index) })))

  const saved = effects.filter((effect) => effect.kind === 'saveStream' && effect.value)
  expect(saved).toHaveLength(STREAMS_PER_PEER_MAX)
})

it('stops confirming the oldest messages when an acknowledgement grows too long', () => {
  let runs: readonly Run[] = []
  for (let number = 1; number <= RUNS_MAX + 10; number++) {
    runs = withFate(runs, number, number % 2 === 0 ? 'read' : 'refused')
  }

  expect(runs).toHaveLength(RUNS_MAX)
  expect([11, 12, 13].map((number) => findFate(runs, number))).toEqual([
    'skipped',
    'read',
    'refused',
  ])
})
