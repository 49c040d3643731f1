// Tests the invariants of protocol/core/link/machine.ts through its inputs and effects.

import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { PRIORITIES, type Priority } from '../../../protocol/core/base/containers/priority-queue.ts'
import * as t from '../../../protocol/core/base/formats/basic-codecs.ts'
import { KIB, MIB, NO_BYTES } from '../../../protocol/core/base/units.ts'
import { type Lane, PACKET, type Part, type PartOf } from '../../../protocol/core/link/frames.ts'
import {
  FRAGMENT_BYTES_MAX,
  LINK_OVERHEAD_BYTES,
  LINK_WINDOW_BYTES,
  LINK_WINDOW_FRAGMENTS,
  MAIN_CONNECTION,
  WRAPPED_MESSAGE_BYTES_MAX,
} from '../../../protocol/core/link/limits.ts'
import type { Outcome, OutgoingMessage } from '../../../protocol/core/link/outgoing-sequence.ts'
import { cases } from '../../support/cases.ts'
import { expectReleased } from '../../support/released.ts'
import { seeded } from '../../support/seeded-random.ts'
import { LINK } from '../resources.ts'
import { type Delivery, GOOD_PATH, PATHS, World } from './simulation.ts'

const MINUTE_MS = 60_000
/** Exactly 64 messages of this size fill a window. */
const SIXTY_FOURTH_BYTES = 32 * KIB - LINK_OVERHEAD_BYTES

const numbers = (length: number) => Array.from({ length }, (_, index) => index)
const idOf = ({ data }: Delivery) => new DataView(data.buffer, data.byteOffset).getUint32(0)

const MESSAGES = { lane: 'messages', priority: 'normal' } as const

const data = new Uint8Array(FRAGMENT_BYTES_MAX)
const fragment = (number: number, place: PartOf<'fragment'>['place'], base = 0) =>
  ({ kind: 'fragment', ...MESSAGES, base, number, place, data }) as const

/** Side `a` sends numbered messages to side `b`. */
class Pair extends World {
  readonly messages: OutgoingMessage[] = []
  readonly outcomes: (Outcome | undefined)[] = []
  readonly deliveries: Delivery[] = []
  /** The fragments that `a` has transmitted, and the acknowledgements of `b`. */
  readonly fragments: (PartOf<'fragment'> & { readonly connection: number })[] = []
  readonly acks: PartOf<'ack'>[] = []
  decide = (delivery: Delivery) => this.accepts(this.b, delivery)

  constructor(random?: () => number) {
    super(random)
    this.opens('relay')
    this.a.onPart = (part, _, connection) =>
      part.kind === 'fragment' && this.fragments.push({ ...part, connection })
    this.b.onPart = (part) => part.kind === 'ack' && this.acks.push(part)
    this.b.onDelivery = (delivery) => {
      this.deliveries.push(delivery)
      this.decide(delivery)
    }
  }

  get delivered(): number[] {
    return this.deliveries.map(idOf)
  }

  send(bytes = 4, options: Partial<OutgoingMessage> = {}): void {
    const id = this.outcomes.push(undefined) - 1
    const data = new Uint8Array(bytes).fill(id)
    new DataView(data.buffer).setUint32(0, id)

    const settle = (outcome: Outcome) => {
      this.outcomes[id] ??= outcome
    }
    const message = { ...MESSAGES, ...options, data, settle } as const
    this.messages.push(message)
    this.dispatch(this.a, { kind: 'send', message })
  }

  rejects({ sequence, number, data }: Delivery): void {
    this.dispatch(this.b, { kind: 'verdict', sequence, number, rejection: 'invalid' })
    this.dispatch(this.b, { kind: 'read', sequence, bytes: data.length })
  }

  /** Gives a side a part that its honest peer has not sent. Returns the packet. */
  forge(part: Part, to = this.b): Uint8Array {
    const bytes = t.encode(PACKET, [part])
    this.dispatch(to, { kind: 'packet', via: 'relay', bytes })
    return bytes
  }
}

type Step = (pair: Pair, disturbed: Set<number>) => void

const lane = fc.constantFrom<Lane>('messages', 'streams')
const size = fc.constantFrom(4, 4, 500, FRAGMENT_BYTES_MAX, 150_000)
const path = fc.constantFrom(...PATHS)

const sending = fc.tuple(size, lane, fc.constantFrom(...PRIORITIES)).map(
  ([bytes, lane, priority]): Step =>
    (pair) =>
      pair.send(bytes, { lane, priority }),
)
const waiting = fc.constantFrom(1, 30, 400, 3_000).map(
  (ms): Step =>
    (pair) =>
      pair.after(ms),
)

/** These excuse the messages that are under way from arriving, but not from the other rules. */
const disturbing = fc.tuple(fc.constantFrom('cancel', 'a', 'b'), fc.nat()).map(
  ([what, index]): Step =>
    (pair, disturbed) => {
      const id = index % pair.messages.length
      const message = pair.messages[id]

      if (what !== 'cancel') {
        pair.outcomes.forEach((outcome, each) => void (outcome ?? disturbed.add(each)))
        pair.replacesLink(pair[what])
      } else if (message !== undefined) {
        disturbed.add(id)
        pair.dispatch(pair.a, { kind: 'cancel', message })
      }
    },
)

const step = fc.oneof(
  { weight: 8, arbitrary: sending },
  { weight: 6, arbitrary: waiting },
  {
    weight: 2,
    arbitrary: path.map(
      (name): Step =>
        (pair) =>
          pair.opens(name),
    ),
  },
  {
    weight: 1,
    arbitrary: path.map(
      (name): Step =>
        (pair) =>
          pair.breaks(name),
    ),
  },
  { weight: 1, arbitrary: disturbing },
)

const conditions = fc.record({
  delayMs: fc.nat(300),
  jitterMs: fc.constantFrom(0, 50, 2_000),
  loss: fc.constantFrom(0, 0.1, 0.4),
  repeat: fc.constantFrom(0, 0.3),
})

function checkSchedule(pair: Pair, steps: readonly Step[]): void {
  const isInvalid = (id: number) => id % 5 === 4
  const disturbed = new Set<number>()
  pair.decide = (each) => (isInvalid(idOf(each)) ? pair.rejects(each) : pair.accepts(pair.b, each))

  for (const each of steps) {
    each(pair, disturbed)
  }

  // These tell the receiver to forget the fragments of an ended link.
  for (const priority of PRIORITIES) {
    pair.send(4, { lane: 'messages', priority })
    pair.send(4, { lane: 'streams', priority })
  }

  pair.conditions = { relay: GOOD_PATH, direct: GOOD_PATH }
  pair.opens('relay')
  pair.after(2 * MINUTE_MS)

  const lastOfSequence = new Map<string, number>()
  for (const delivery of pair.deliveries) {
    const id = idOf(delivery)
    const sequence = `${delivery.sequence.lane} ${pair.messages[id]!.priority}`
    expect(id).toBeGreaterThan(lastOfSequence.get(sequence) ?? -1)
    expect(Buffer.compare(delivery.data, pair.messages[id]!.data)).toBe(0)
    lastOfSequence.set(sequence, id)
  }

  for (const [id, outcome] of pair.outcomes.entries()) {
    const isAcknowledged = outcome === 'relay' || outcome === 'direct'

    if (isAcknowledged || !disturbed.has(id)) {
      expect(pair.delivered).toContain(id)
      expect(isAcknowledged || outcome).toBe(isInvalid(id) ? 'invalid' : true)
    }
  }

  expectReleased(pair.a.machine, LINK)
  expectReleased(pair.b.machine, LINK)
  expect(pair.b.drops).toEqual([])
}

describe('over carriers that lose, repeat and reorder', () => {
  it('each message arrives once and in order, and its sender learns the true outcome', async () => {
    const steps = fc.array(step, { maxLength: 60, size: 'max' })

    await fc.assert(
      fc.property(fc.nat(), conditions, conditions, steps, (seed, relay, direct, schedule) => {
        const pair = new Pair(seeded(seed))
        pair.conditions = { relay, direct }
        checkSchedule(pair, schedule)
      }),
      { numRuns: cases(200) },
    )
  })

  it('no datagram arrives twice, even on a later link', () => {
    const pair = new Pair(seeded(1))
    pair.conditions.relay = { delayMs: 20, jitterMs: 500, loss: 0, repeat: 1 }

    for (const number of numbers(200)) {
      pair.dispatch(pair.a, { kind: 'datagram', data: Uint8Array.of(number) })
      pair.replacesLink(number % 2 === 0 ? pair.a : pair.b)
    }

    pair.after(MINUTE_MS)
    const received = pair.b.datagrams.map(([number]) => number)
    expect(received.length).toBeGreaterThan(50)
    expect(new Set(received).size).toBe(received.length)
  })

  it('the repeat of an old datagram does not displace a late one', () => {
    const pair = new Pair()
    const burst = (from: number) => numbers(64).map((index) => from + index)

    for (const number of [...burst(1), ...burst(101), 1, 100]) {
      pair.forge({ kind: 'datagram', number, data: Uint8Array.of(number) })
    }

    expect(pair.b.datagrams.map(([number]) => number)).toEqual([...burst(1), ...burst(101), 100])
  })

  it('an overtaken acknowledgement does not close the window', () => {
    const pair = new Pair()
    pair.send()
    pair.after(100)
    pair.send()
    pair.after(100)

    pair.forge({ ...pair.acks[0]!, windowBytes: 0 }, pair.a)
    pair.send()
    expect(pair.fragments).toHaveLength(3)
  })

  it('the round trip is measured only with a fragment that was never in doubt', () => {
    const pair = new Pair()
    pair.conditions.relay = { ...GOOD_PATH, loss: 1 }
    pair.send()
    pair.conditions.relay = GOOD_PATH
    pair.after(MINUTE_MS)
    expect([pair.outcomes, pair.a.machine.relayRoundTripMs]).toEqual([['relay'], undefined])

    pair.send()
    pair.after(100)
    expect(pair.a.machine.relayRoundTripMs).toBe(2 * GOOD_PATH.delayMs)
  })

  it('a probe repeats only what the direct connection that holds up the lane has lost', () => {
    const pair = new Pair()
    pair.send(4, { connection: 1 }) // A relay has only one.
    pair.after(100)

    pair.breaks('relay')
    pair.opens('direct')
    pair.conditions.direct = { ...GOOD_PATH, loss: 1 }
    pair.send(4, { connection: 1 })
    pair.send(4, { connection: 2 })
    pair.conditions.direct = GOOD_PATH
    pair.after(1_050)

    const connections = pair.fragments.map(({ connection }) => connection)
    expect(connections).toEqual([MAIN_CONNECTION, 1, 2, MAIN_CONNECTION])
  })

  it('a critical message arrives in the time of the relay if the direct carrier has just died', () => {
    const pair = new Pair()
    pair.opens('direct')
    pair.conditions.direct = { ...GOOD_PATH, loss: 1 }

    pair.send(4, { priority: 'critical' })
    pair.after(GOOD_PATH.delayMs)
    expect(pair.delivered).toEqual([0])
  })
})

describe('a receiver that is merely slow', () => {
  it.each(['its carrier', 'its verdict'])('gets nothing twice if %s takes 20 seconds', (what) => {
    const pair = new Pair()
    pair.conditions.relay = { ...GOOD_PATH, delayMs: what === 'its carrier' ? 20_000 : 20 }
    pair.decide = () => {}

    for (const _ of numbers(20)) {
      pair.send()
      pair.after(1_000)
    }

    pair.after(MINUTE_MS)
    expect(pair.outcomes).toEqual(Array(20).fill(undefined))

    for (const delivery of pair.deliveries) {
      pair.accepts(pair.b, delivery)
    }

    pair.after(MINUTE_MS)
    expect(pair.outcomes).toEqual(Array(20).fill('relay'))
    expect(pair.fragments).toHaveLength(20)
  })

  it('is not probed while it makes progress, and ever more rarely while it does not', () => {
    const pair = new Pair()
    const probes = () => pair.acks.filter(({ token }) => token > 0).length

    for (const _ of numbers(100)) {
      pair.send()
      pair.after(30)
    }

    expect(probes()).toBe(0)
    pair.decide = () => {}
    pair.send()
    pair.after(MINUTE_MS)
    expect(probes()).toBeLessThan(12)
  })

  it('stops only the priority whose verdicts it holds back', () => {
    const pair = new Pair()
    const accept = pair.decide
    pair.decide = (delivery) =>
      delivery.sequence.priority === 'low' ? undefined : accept(delivery)

    const sendMany = (priority: Priority) =>
      numbers(200).map(() => pair.send(32 * KIB, { priority }))
    sendMany('low')
    pair.after(MINUTE_MS)

    sendMany('normal')
    pair.after(MINUTE_MS)
    expect(pair.outcomes.slice(200)).toEqual(Array(200).fill('relay'))
  })

  it('stops only that lane at its window, which reopens even if that news is lost', () => {
    const pair = new Pair()
    pair.decide = ({ sequence, number }) =>
      pair.dispatch(pair.b, { kind: 'verdict', sequence, number, rejection: undefined })

    for (const _ of numbers(60)) {
      pair.send(50_000)
    }

    pair.send(4, { lane: 'replies' })
    pair.after(MINUTE_MS)
    expect(pair.delivered).toContain(60)
    expect(pair.deliveries.length * 50_000).toBeLessThan(LINK_WINDOW_BYTES + 150_000)

    pair.conditions.relay = { ...GOOD_PATH, loss: 1 }
    for (const delivery of pair.deliveries) {
      pair.accepts(pair.b, delivery)
    }

    pair.conditions.relay = GOOD_PATH
    pair.after(MINUTE_MS)
    expect(pair.outcomes).toEqual(Array(61).fill('relay'))
  })

  it('is not reported as overdue while it answers the probes', () => {
    const pair = new Pair()
    pair.decide = ({ sequence, number }) =>
      pair.dispatch(pair.b, { kind: 'verdict', sequence, number, rejection: undefined })

    for (const _ of numbers(60)) {
      pair.send(50_000)
    }

    pair.after(MINUTE_MS)

    expect(pair.a.overdue).toEqual([])
  })
})

describe('an acknowledgement', () => {
  it('is sent after a verdict or a repeat, but not for a short message that is undecided', () => {
    const pair = new Pair()
    pair.decide = () => {}
    pair.forge({ ...fragment(10, 'only', 10), data: NO_BYTES })
    expect(pair.acks).toEqual([])

    pair.accepts(pair.b, pair.deliveries[0]!)
    expect(pair.acks).toMatchObject([{ unsettled: 11 }])

    pair.forge(fragment(10, 'only', 10))
    expect(pair.acks).toMatchObject([{ unsettled: 11 }, { unsettled: 11 }])
  })

  it('is sent when more than a quarter of the window has reopened', () => {
    const pair = new Pair()
    pair.decide = ({ sequence, number }) =>
      pair.dispatch(pair.b, { kind: 'verdict', sequence, number, rejection: undefined })

    for (const _ of numbers(65)) {
      pair.send(SIXTY_FOURTH_BYTES)
    }

    pair.after(500)
    expect(pair.deliveries).toHaveLength(64)
    pair.acks.length = 0

    const counts = numbers(17).map(() => {
      pair.dispatch(pair.b, { kind: 'read', sequence: MESSAGES, bytes: SIXTY_FOURTH_BYTES })
      return pair.acks.length
    })
    expect(counts).toEqual([...Array(16).fill(0), 1])
  })
})

it('keeps no view of a packet, which would hold all of it in memory', () => {
  const pair = new Pair()
  const parts = [
    fragment(0, 'first'),
    fragment(2, 'only'),
    fragment(1, 'last'),
    fragment(3, 'only'),
  ]

  for (const part of parts) {
    pair.forge({ ...part, data: Uint8Array.of(part.number) }).fill(0xff)
  }

  expect(pair.deliveries.map(({ data }) => [...data])).toEqual([[0, 1], [2], [3]])
})

it('sends no more messages at a time than one acknowledgement can reject', () => {
  const pair = new Pair()
  pair.decide = () => {}

  for (const _ of numbers(1_200)) {
    pair.send()
  }

  pair.after(100)
  expect(pair.deliveries).toHaveLength(1_000)
  pair.acks.length = 0

  pair.decide = (delivery) => pair.rejects(delivery)
  for (const delivery of pair.deliveries.toReversed()) {
    pair.rejects(delivery)
  }

  pair.after(MINUTE_MS)
  expect(pair.outcomes).toEqual(Array(1_200).fill('invalid'))
  expect(pair.acks[0]?.rejected).toHaveLength(1_000)
})

it("sends not another byte of a room's withdrawn messages, and delivers the others", () => {
  const pair = new Pair()
  pair.conditions.relay = { ...GOOD_PATH, loss: 1 }

  for (const room of ['lobby', 'vault', 'lobby', 'vault', 'vault', 'lobby']) {
    pair.send(room === 'vault' ? 1.5 * MIB : 4, { room })
  }

  pair.dispatch(pair.a, { kind: 'withdraw', rooms: ['vault'] })
  pair.fragments.length = 0
  pair.conditions.relay = GOOD_PATH
  pair.after(MINUTE_MS)

  expect(pair.fragments.filter(({ data }) => data.length > 4)).toHaveLength(0)
  expect(pair.delivered).toEqual([0, 2, 5])
  expect(pair.outcomes).toEqual(['relay', 'withdrawn', 'relay', 'withdrawn', 'withdrawn', 'relay'])
})

it('ends a partly sent message only if its own room is withdrawn', () => {
  const pair = new Pair()
  let allowedFragments = 1
  const gate = () => allowedFragments-- > 0
  pair.send(120_000, { room: 'vault', gate })
  pair.send(120_000, { room: 'lobby', gate })

  // The first in the queue is the vault's message, then the lobby's, and then none.
  for (const allowed of [1, 10, 10]) {
    allowedFragments = allowed
    pair.dispatch(pair.a, { kind: 'withdraw', rooms: ['vault'] })
  }

  pair.after(100)
  expect(pair.fragments.map(({ place }) => place)).toEqual(['first', 'first', 'middle', 'last'])
  expect(pair.outcomes).toEqual(['withdrawn', 'relay'])
})

it('delivers nothing of a message whose lost middle was withdrawn', () => {
  const pair = new Pair()
  pair.forge(fragment(0, 'first'))
  pair.forge(fragment(2, 'last'))
  pair.forge({ ...fragment(1, 'erased'), data: NO_BYTES })

  expect(pair.deliveries).toHaveLength(0)
})

describe('a hostile endpoint', () => {
  it('cannot make us keep more than a window behind a gap', () => {
    const pair = new Pair()
    for (const number of numbers(100)) {
      pair.forge(fragment(number + 1, 'only'))
    }

    pair.forge(fragment(0, 'only'))
    expect(pair.deliveries.length).toBe(1 + Math.floor(LINK_WINDOW_BYTES / data.length))
    expect(new Set(pair.b.drops)).toEqual(new Set(['over-window']))
  })

  it('cannot make us keep more empty fragments than a window has, counted from its highest base', () => {
    const pair = new Pair()
    const base = 10
    const end = base + LINK_WINDOW_FRAGMENTS

    pair.forge({ kind: 'probe', ...MESSAGES, base, token: 1 })
    pair.forge({ ...fragment(end - 1, 'only'), data: NO_BYTES })
    expect(pair.b.drops).toEqual([])

    pair.forge({ ...fragment(end, 'only'), data: NO_BYTES })
    expect(pair.b.drops).toEqual(['over-window'])
  })

  it('cannot make us keep more unread messages by moving its base, or by using all priorities', () => {
    const pair = new Pair()
    pair.decide = () => {}

    for (const number of numbers(400)) {
      const priority = PRIORITIES[number % PRIORITIES.length]!
      pair.forge({ ...fragment(2 * number, 'only', 2 * number), priority })
    }

    const unreadBytes = (pair.deliveries.length - 1) * data.length
    expect(unreadBytes).toBeLessThan(WRAPPED_MESSAGE_BYTES_MAX + 4 * LINK_WINDOW_BYTES)
  })

  it('cannot deliver a message that is too large, or that lacks its beginning', () => {
    const pair = new Pair()
    const count = Math.ceil(WRAPPED_MESSAGE_BYTES_MAX / data.length)

    for (const number of numbers(count + 2)) {
      pair.forge(fragment(number, number === 0 ? 'first' : number < count ? 'middle' : 'last'))
    }

    expect(pair.deliveries).toHaveLength(0)
  })

  it('cannot extend a message without limit by empty fragments', () => {
    const pair = new Pair()
    const count = Math.floor(WRAPPED_MESSAGE_BYTES_MAX / data.length)

    for (const number of numbers(count + 1_000)) {
      const part = fragment(number, number === 0 ? 'first' : 'middle')
      pair.forge(number < count ? part : { ...part, data: NO_BYTES })
    }

    pair.forge({ ...fragment(count + 1_000, 'last'), data: NO_BYTES })
    expect(pair.deliveries).toHaveLength(0)
  })

  it('settles nothing by acknowledging what was never sent, and gets no larger window', () => {
    const pair = new Pair()
    pair.conditions.relay = { ...GOOD_PATH, loss: 1 }
    pair.send(3 * LINK_WINDOW_BYTES, { lane: 'streams' }) // Only the window limits this lane.

    const first = pair.fragments[0]!.number
    for (const unsettled of [first + 1_000, first]) {
      const ack = { missing: unsettled, unsettled, windowBytes: 2 ** 31, token: 0, rejected: [] }
      pair.forge({ kind: 'ack', lane: 'streams', priority: 'normal', ...ack }, pair.a)
    }

    expect(pair.outcomes).toEqual([undefined])
    expect(pair.a.machine.unsettledBytes).toBeLessThanOrEqual(LINK_WINDOW_BYTES)
  })
})
