// Tests the inbox machine's priorities, and its limits against hostile senders.

import { expect, it } from 'vitest'
import { DAY_MS, HOUR_MS, MINUTE_MS } from '../../../protocol/core/base/units.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import {
  findStatus,
  type MessageHeader,
  RANGES_MAX,
  type StatusRange,
  withStatus,
} from '../../../protocol/mail/envelope-content.ts'
import {
  HELD_PARTS_MAX,
  InboxMachine,
  SEQUENCES_PER_PEER_MAX,
} from '../../../protocol/mail/inbox/machine.ts'
import type { Arrival, InboxInput, InboxSequence } from '../../../protocol/mail/inbox/types.ts'
import { MAIL_ACK_DELAY_MS, MAIL_PEERS_MAX } from '../../../protocol/mail/limits.ts'

const ADA = 'ada' as PeerId
const MALLORY = 'mallory' as PeerId

const findAccount = (peer: PeerId) => ([ADA, MALLORY].includes(peer) ? peer : 'unknown')

function openInbox(sequences: InboxSequence[] = []) {
  return new InboxMachine({ sequences, parts: [], messages: [] }, (nowMs) => nowMs, findAccount)
}

function arrival(
  from: PeerId,
  fields: Partial<MessageHeader>,
  { index = 0, count = 1 } = {},
): Arrival {
  const header: MessageHeader = {
    id: 'id',
    sequenceId: 'sequence',
    priority: 'normal',
    number: 1,
    oldestNumber: 1,
    expiresAtMs: 1_000,
    predecessors: [],
    ackKey: 'key',
    ...fields,
  }

  const part = { header, index, count, bytes: new Uint8Array(1) }
  return { from, device: from, accessKey: undefined, storedAtMs: 0, part, isBlocked: false }
}

function countDeliveries(inbox: InboxMachine, arrivals: readonly Arrival[]): number {
  const effects = inbox.receive({ kind: 'arrived', arrivals }, 0)
  return effects.filter(({ kind }) => kind === 'deliver').length
}

/** Returns the effects of the first parts of these messages, each of which has `count` parts. */
function receive(headers: readonly Partial<MessageHeader>[], count = 1) {
  const arrivals = headers.map((fields, index) =>
    arrival(ADA, { id: String(index), number: index + 1, ...fields }, { count }),
  )
  return openInbox().receive({ kind: 'arrived', arrivals }, 0)
}

it('delivers by priority, and in order within each priority', () => {
  const priorities = ['low', 'normal', 'critical', 'low', 'high', 'critical'] as const
  const effects = receive(priorities.map((priority) => ({ priority, sequenceId: priority })))

  const delivered = effects.flatMap((effect) =>
    effect.kind === 'deliver' ? effect.message.id : [],
  )
  expect(delivered.join()).toBe('2,5,4,1,0,3')
})

it('holds a limited number of parts of messages that are never completed', () => {
  const effects = receive(Array(HELD_PARTS_MAX + 3).fill({}), 2)

  expect(effects.filter(({ kind }) => kind === 'dropped')).toHaveLength(3)
})

it('remembers a limited number of sequences for each peer', () => {
  const effects = receive(
    Array.from({ length: 100 }, (_, index) => ({ sequenceId: String(index) })),
  )

  const saved = effects.filter((effect) => effect.kind === 'saveSequence')
  expect(saved).toHaveLength(SEQUENCES_PER_PEER_MAX)
})

it('stops confirming the oldest messages when an acknowledgement grows too long', () => {
  let ranges: readonly StatusRange[] = []
  for (let number = 1; number <= RANGES_MAX + 10; number++) {
    ranges = withStatus(ranges, number, number % 2 === 0 ? 'handled' : 'refused')
  }

  expect(ranges).toHaveLength(RANGES_MAX)
  expect([11, 12, 13].map((number) => findStatus(ranges, number))).toEqual([
    'skipped',
    'handled',
    'refused',
  ])
})

it("does not let one sender's incomplete messages push out those of another", () => {
  const inbox = openInbox()
  const flood = Array.from({ length: HELD_PARTS_MAX }, (_, index) =>
    arrival(MALLORY, { number: index + 1 }, { count: 2 }),
  )
  countDeliveries(inbox, [arrival(ADA, {}, { count: 2 }), ...flood])

  expect(countDeliveries(inbox, [arrival(ADA, {}, { index: 1, count: 2 })])).toBe(1)
})

it.each([ADA, 'a new sender' as PeerId])(
  'assembles a message from %s after invented identities have filled the space for parts',
  (sender) => {
    const inbox = openInbox()
    const flood = Array.from({ length: HELD_PARTS_MAX }, (_, index) =>
      arrival(`invented ${index}` as PeerId, {}, { count: 2 }),
    )
    countDeliveries(inbox, flood)

    const parts = [0, 1, 2].map((index) => arrival(sender, {}, { index, count: 3 }))
    expect(parts.map((part) => countDeliveries(inbox, [part]))).toEqual([0, 0, 1])
  },
)

it("does not let many peers' sequences push out the record of what another has delivered", () => {
  const sequence = (from: string, id: string): InboxSequence => ({
    from: from as PeerId,
    id,
    device: from as PeerId,
    accessKey: undefined,
    ackKey: 'key',
    highestSeenNumber: 1,
    lastArrivalDateMs: 0,
    revision: 1,
    isAckOwed: false,
    ranges: [{ through: 1, status: 'handled' }],
  })

  const flood = Array.from({ length: 4 * MAIL_PEERS_MAX }, (_, index) =>
    sequence(`peer ${Math.floor(index / SEQUENCES_PER_PEER_MAX)}`, String(index)),
  )
  const inbox = openInbox([sequence(ADA, 'sequence'), ...flood])
  countDeliveries(inbox, [arrival(MALLORY, {})])

  expect(countDeliveries(inbox, [arrival(ADA, {})])).toBe(0)
})

it('refuses only the excess of unclaimed mail, from the sender with the most', () => {
  const inbox = openInbox()
  const withdrawn: PeerId[] = []

  function dispatch(input: InboxInput, nowMs: number): void {
    for (const effect of inbox.receive(input, nowMs)) {
      if (effect.kind === 'deliver') {
        dispatch({ kind: 'unclaimed', message: effect.message }, nowMs)
      } else if (effect.kind === 'evict') {
        withdrawn.push(effect.message.from)
      }
    }
  }

  const mail = (from: PeerId, length: number) =>
    Array.from({ length }, (_, index) => arrival(from, { number: index + 1 }))
  dispatch({ kind: 'arrived', arrivals: [...mail(ADA, 300), ...mail(MALLORY, 700)] }, 0)
  expect(withdrawn).toEqual([])

  dispatch({ kind: 'wake' }, MINUTE_MS)
  dispatch({ kind: 'wake' }, 2 * MINUTE_MS)
  expect(withdrawn).toEqual(Array(100).fill(MALLORY))
})

it("paces a busy sender's acknowledgements, and keeps those of a long conversation prompt", () => {
  const inbox = openInbox()
  const acks: InboxSequence[] = []
  const acksTo = (peer: PeerId) => acks.filter(({ from }) => from === peer)

  function dispatch(input: InboxInput, nowMs: number): void {
    for (const effect of inbox.receive(input, nowMs)) {
      if (effect.kind === 'deliver') {
        dispatch({ kind: 'finished', message: effect.message, status: 'handled' }, nowMs)
      } else if (effect.kind === 'sendAck') {
        const { from, id: sequenceId, revision } = effect.sequence
        acks.push(effect.sequence)
        dispatch({ kind: 'ackAttemptEnded', from, sequenceId, revision, outcome: 'done' }, nowMs)
      }
    }
  }

  // Each sends 50 messages an hour: Ada for five hours, and Mallory all day, in many sequences.
  for (let number = 1; number <= 1_200; number++) {
    const nowMs = (number * HOUR_MS) / 50
    const fields = { number, expiresAtMs: 2 * DAY_MS }
    const fromMallory = arrival(MALLORY, { ...fields, sequenceId: String(number % 10) })
    const fromAda = number <= 250 ? [arrival(ADA, fields)] : []

    dispatch({ kind: 'arrived', arrivals: [fromMallory, ...fromAda] }, nowMs)
    dispatch({ kind: 'wake' }, nowMs + MAIL_ACK_DELAY_MS)
    expect(acksTo(ADA)).toHaveLength(Math.min(number, 250))
  }

  expect(acksTo(MALLORY).length).toBeLessThanOrEqual(488)

  while (inbox.wakeAtMs !== undefined) {
    dispatch({ kind: 'wake' }, inbox.wakeAtMs)
  }

  expect(acksTo(MALLORY).map(({ ranges }) => findStatus(ranges, 1_200))).toContain('handled')
})
