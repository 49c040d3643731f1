// Tests the inbox machine's priorities, and its limits against hostile senders.

import { expect, it } from 'vitest'
import { MINUTE_MS } from '../../../protocol/core/base/units.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import { findFate, RUNS_MAX, type Run, withFate } from '../../../protocol/mail/acknowledgement.ts'
import type { Heading } from '../../../protocol/mail/envelope-content.ts'
import { HELD_PARTS_MAX } from '../../../protocol/mail/inbox/capacity.ts'
import { InboxMachine, STREAMS_PER_PEER_MAX } from '../../../protocol/mail/inbox/machine.ts'
import type { Arrival, InboxInput, InboxStream } from '../../../protocol/mail/inbox/types.ts'
import { MAIL_ACK_DELAY_MS, MAIL_PEERS_MAX } from '../../../protocol/mail/limits.ts'

const ADA = 'ada' as PeerId
const MALLORY = 'mallory' as PeerId

function openInbox(streams: InboxStream[] = []) {
  return new InboxMachine({ streams, parts: [], messages: [] }, (nowMs) => nowMs)
}

function arrival(from: PeerId, fields: Partial<Heading>, { index = 0, count = 1 } = {}): Arrival {
  const heading: Heading = {
    id: 'id',
    stream: 'stream',
    priority: 'normal',
    number: 1,
    oldest: 1,
    expiresAtMs: 1_000,
    after: [],
    ackKey: 'key',
    ...fields,
  }

  const part = { heading, index, count, bytes: new Uint8Array(1) }
  return { from, device: from, accessKey: undefined, via: 'mailbox', part, isBlocked: false }
}

function countDeliveries(inbox: InboxMachine, arrivals: readonly Arrival[]): number {
  const effects = inbox.receive({ kind: 'arrived', arrivals }, 0)
  return effects.filter(({ kind }) => kind === 'deliver').length
}

/** Returns the effects of the first parts of these messages, each of which has `count` parts. */
function receive(headings: readonly Partial<Heading>[], count = 1) {
  const arrivals = headings.map((fields, index) =>
    arrival(ADA, { id: String(index), number: index + 1, ...fields }, { count }),
  )
  return openInbox().receive({ kind: 'arrived', arrivals }, 0)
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
    runs = withFate(runs, number, number % 2 === 0 ? 'handled' : 'refused')
  }

  expect(runs).toHaveLength(RUNS_MAX)
  expect([11, 12, 13].map((number) => findFate(runs, number))).toEqual([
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

it("does not let many peers' streams push out the record of what another has delivered", () => {
  const stream = (from: string, id: string): InboxStream => ({
    from: from as PeerId,
    id,
    device: from as PeerId,
    accessKey: undefined,
    ackKey: 'key',
    newest: 1,
    usedAtMs: 0,
    revision: 1,
    isAckOwed: false,
    runs: [{ through: 1, fate: 'handled' }],
  })

  const flood = Array.from({ length: 4 * MAIL_PEERS_MAX }, (_, index) =>
    stream(`peer ${Math.floor(index / STREAMS_PER_PEER_MAX)}`, String(index)),
  )
  const inbox = openInbox([stream(ADA, 'stream'), ...flood])
  countDeliveries(inbox, [arrival(MALLORY, {})])

  expect(countDeliveries(inbox, [arrival(ADA, {})])).toBe(0)
})

it('mails few acknowledgements for what came over a link, but answers every envelope', () => {
  const inbox = openInbox()
  let nowMs = 0
  let mailed = 0

  function dispatch(input: InboxInput): void {
    for (const effect of inbox.receive(input, nowMs)) {
      if (effect.kind === 'mailAck') {
        mailed += 1
        dispatch({ kind: 'ackSettled', from: MALLORY, ...effect.acknowledgement })
        dispatch({ kind: 'ackEnded', from: MALLORY, ...effect.acknowledgement })
      }
    }
  }

  function sendOften(via: Arrival['via']): number {
    mailed = 0

    for (let round = 0; round < 100; round++) {
      const repeated = { ...arrival(MALLORY, { stream: String(round % 10) }), via }
      dispatch({ kind: 'arrived', arrivals: [repeated] })
      nowMs += MAIL_ACK_DELAY_MS
      dispatch({ kind: 'wake' })
    }

    return mailed
  }

  expect(sendOften('relay')).toBeLessThan(10)
  expect(sendOften('mailbox')).toBe(100)
})

it('refuses only the excess of unheard mail, from the sender with the most', () => {
  const inbox = openInbox()
  const withdrawn: PeerId[] = []

  function dispatch(input: InboxInput, nowMs: number): void {
    for (const effect of inbox.receive(input, nowMs)) {
      if (effect.kind === 'deliver') {
        dispatch({ kind: 'unheard', message: effect.message }, nowMs)
      } else if (effect.kind === 'withdraw') {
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
