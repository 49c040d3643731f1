// Checks a mailbox's invariants under random events. Envelopes arrive and expire; the owner
// acknowledges, disconnects and returns with any earlier cursor; the object hibernates and
// restarts; and the store fails. No confirmed envelope may be skipped or lost.

import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { PRIORITIES, type Priority } from '../../../protocol/core/base/containers/priority-queue.ts'
import { cases } from '../../support/cases.ts'
import { expectReleased } from '../../support/released.ts'
import { HOUR_MS, idOf, KIB, NO_RATE_LIMITS, numberOf, TestMailbox } from './mailbox.ts'

type Counts = Readonly<Record<Priority, number>>

const priority = fc.constantFrom<Priority>(...PRIORITIES)
const put = fc.record({
  kind: fc.constant('put'),
  count: fc.integer({ min: 1, max: 4 }),
  priority,
  bytes: fc.constantFrom(4 * KIB, 16 * KIB),
  ttlMs: fc.constantFrom(60_000, HOUR_MS, 48 * HOUR_MS),
})
const STEPS = {
  put,
  again: fc.record({ kind: fc.constant('again'), which: fc.nat() }),
  /** Acknowledges each received envelope whose index equals `rest`, modulo `of`. */
  ack: fc.record({ kind: fc.constant('ack'), of: fc.integer({ min: 1, max: 3 }), rest: fc.nat(2) }),
  connect: fc.record({
    kind: fc.constant('connect'),
    envelopes: fc.integer({ min: 1, max: 4 }),
    bytes: fc.constantFrom(KIB, 20 * KIB, 1_024 * KIB),
    /** Which of its earlier cursors the owner uses, if any. */
    cursor: fc.oneof(fc.constant(undefined), fc.constant(0), fc.nat()),
  }),
  disconnect: fc.record({ kind: fc.constant('disconnect') }),
  forgets: fc.record({ kind: fc.constant('forgets') }),
  reads: fc.record({
    kind: fc.constant('reads'),
    limit: fc.integer({ min: 1, max: 3 }),
    afresh: fc.boolean(),
  }),
  hibernate: fc.record({ kind: fc.constant('hibernate') }),
  restart: fc.record({ kind: fc.constant('restart') }),
  waits: fc.record({ kind: fc.constant('waits'), ms: fc.constantFrom(1_000, 70_000, 2 * HOUR_MS) }),
  /** Time passes, and the alarm is late. */
  drifts: fc.record({
    kind: fc.constant('drifts'),
    ms: fc.constantFrom(1_000, 70_000, 2 * HOUR_MS),
  }),
  fails: fc.record({
    kind: fc.constant('fails'),
    what: fc.constantFrom('insert', 'remove', 'envelope'),
  }),
  works: fc.record({ kind: fc.constant('works') }),
} as const
type Arbitrary<A> = A extends fc.Arbitrary<infer T> ? T : never
type Step = Arbitrary<(typeof STEPS)[keyof typeof STEPS]>

const { fails: _, works: __, ...HEALTHY_STEPS } = STEPS
const weighted = (steps: Partial<typeof STEPS>) =>
  fc.oneof(
    ...Object.entries(steps).map(([kind, arbitrary]) => ({
      weight: kind === 'put' || kind === 'ack' ? 4 : 1,
      arbitrary: arbitrary as fc.Arbitrary<Step>,
    })),
  )
const script = (steps: Partial<typeof STEPS>) =>
  fc.array(weighted(steps), { minLength: 5, maxLength: 60, size: 'max' })

/** A mailbox, a model of its owner, and the invariants that must hold between them. */
class Scenario {
  readonly box = new TestMailbox(NO_RATE_LIMITS)
  /** The envelopes that were confirmed as stored, with their expiry times. */
  readonly promised = new Map<number, number>()
  /** Envelopes that the owner has received. It forgets them only in the step `forgets`. */
  readonly held = new Set<number>()
  readonly deleted = new Set<number>()
  /** Every cursor that the owner has received. */
  cursors: Uint8Array[] = []
  pageCursor: Uint8Array | undefined
  /** Envelopes that were pushed on this socket. */
  inFlight = new Set<number>()
  pushedHere = new Set<number>()
  window = { envelopes: 0, bytes: 0 }
  faulty = false
  #next = 1

  take(step: Step): void {
    switch (step.kind) {
      case 'put':
        return this.#put(step)
      case 'again':
        return this.#again(step.which)
      case 'ack': {
        const mine = [...this.held].filter((_, at) => at % step.of === step.rest % step.of)
        return this.takes(mine)
      }
      case 'connect': {
        const cursor = step.cursor === undefined ? undefined : this.cursors.at(-1 - step.cursor)
        return this.connect(step, cursor)
      }
      case 'disconnect':
        this.#socketIsGone()
        return this.box.ownerLost()
      case 'forgets':
        return this.#forgets()
      case 'reads':
        return this.#reads(step.limit, step.afresh)
      case 'hibernate':
        return this.box.hibernate()
      case 'restart':
        this.#socketIsGone()
        return this.box.restart()
      case 'waits':
        return this.box.waits(step.ms)
      case 'drifts':
        this.box.nowMs += step.ms
        return
      case 'fails':
        this.faulty = true
        this.box.store.failing.add(step.what as 'insert')
        return
      case 'works':
        return this.box.store.failing.clear()
    }
  }

  #put({ count, ...fields }: Arbitrary<typeof put>): void {
    const numbers = Array.from({ length: count }, () => this.#next++)
    const outcomes = numbers.map((n) => this.box.put(n, fields))
    for (const [at, outcome] of outcomes.entries()) {
      if (outcome.ok) {
        this.promised.set(numbers[at] as number, outcome.expiresAtMs)
      }
    }
  }

  #again(which: number): void {
    const [n, endMs] = [...this.promised][which % Math.max(1, this.promised.size)] ?? []
    if (n === undefined || !this.box.stored().includes(n)) {
      return
    }

    expect(this.box.put(n)).toEqual({ ok: true, known: true, expiresAtMs: endMs })
  }

  takes(numbers: readonly number[]): void {
    this.box.ack(...numbers)
    const left = new Set(this.box.stored())

    for (const n of numbers) {
      if (!left.has(n)) {
        this.deleted.add(n)
      }
    }
  }

  connect(window: { envelopes: number; bytes: number }, cursor: Uint8Array | undefined): void {
    this.#socketIsGone()
    this.window = window
    this.box.owner(window, cursor)
  }

  #forgets(): void {
    this.#socketIsGone()
    this.box.ownerLost()
    this.held.clear()
    this.cursors = []
    this.pageCursor = undefined
  }

  #reads(limit: number, afresh: boolean): void {
    if (this.box.store.failing.has('envelope')) {
      return
    }

    if (afresh) {
      this.pageCursor = undefined
    }

    const page = this.box.machine.page(this.pageCursor, limit, this.box.nowMs)
    if (page === undefined) {
      throw new Error('the mailbox rejected its own cursor')
    }

    for (const { id, expiresAtMs } of page.envelopes) {
      expect(expiresAtMs).toBeGreaterThan(this.box.nowMs)
      this.held.add(numberOf(id))
    }

    this.pageCursor = page.cursor
    this.cursors.push(page.cursor)
  }

  #socketIsGone(): void {
    this.pushedHere.clear()
    this.window = { envelopes: 0, bytes: 0 }
  }

  /** Reads the owner's socket, and checks that the mailbox respects the window. */
  listen(): void {
    for (const { stored, cursor } of this.box.takePushed()) {
      const n = numberOf(stored.id)
      if (!this.faulty) {
        expect(this.pushedHere.has(n)).toBe(false)
      }

      this.pushedHere.add(n)
      this.held.add(n)
      this.cursors.push(cursor)
    }

    if (this.faulty) {
      return
    }

    const stored = new Map([...this.box.store.load()].map((head) => [numberOf(head.id), head]))
    const inFlight = [...this.pushedHere].flatMap((n) => {
      const head = stored.get(n)
      return head !== undefined && head.expiresAtMs > this.box.nowMs ? [head] : []
    })
    expect(inFlight.length).toBeLessThanOrEqual(this.window.envelopes)
    const bytes = inFlight.reduce((sum, each) => sum + each.bytes, 0)
    expect(bytes <= this.window.bytes || inFlight.length === 1 || inFlight.length === 0).toBe(true)
  }

  /**
   * Invariants 1 and 2: an envelope that was confirmed as stored remains stored until it is
   * acknowledged or expires.
   */
  expectKept(): void {
    const stored = new Set(this.box.stored())
    for (const [n, endMs] of this.promised) {
      if (this.deleted.has(n)) {
        expect(stored.has(n)).toBe(false)
      } else if (endMs > this.box.nowMs) {
        expect(stored.has(n), `envelope ${n} must still be stored`).toBe(true)
      }
    }

    const alive = [...this.promised].filter(([n, endMs]) => stored.has(n) && endMs > this.box.nowMs)
    expect(this.box.machine.stats(this.box.nowMs).envelopes).toBe(alive.length)

    for (const [n] of alive) {
      expect(this.box.has(idOf(n))).toBe(true)
    }
  }

  /** Invariant 6: the counters match the store. */
  expectCounted(): void {
    const { gauges } = this.box
    const [accepted, acknowledged, expired] = ['accepted', 'acknowledged', 'expired'].map((event) =>
      Object.fromEntries(PRIORITIES.map((each) => [each, gauges[`${event} ${each}`] ?? 0])),
    ) as [Counts, Counts, Counts]
    const heads = [...this.box.store.load()]

    for (const each of PRIORITIES) {
      const there = heads.filter(({ priority }) => priority === each).length
      expect(accepted[each] - acknowledged[each] - expired[each], each).toBe(there)
    }

    const sum = (counts: Counts) => Object.values(counts).reduce((a, b) => a + b, 0)
    expect(sum(accepted)).toBeGreaterThanOrEqual(this.promised.size)
    expect(sum(acknowledged)).toBe(this.box.taken)
  }

  /**
   * Invariant 3: an owner that acknowledges everything it receives gets every envelope, which
   * leaves the store empty.
   */
  settle(): void {
    this.box.store.failing.clear()

    if (this.window.envelopes === 0) {
      this.connect({ envelopes: 2, bytes: KIB }, this.cursors.at(-1))
    }

    this.box.waits(5_000) // the pause after a failure is over

    for (let rounds = 0; ; rounds++) {
      this.listen()
      const mine = this.box.stored().filter((n) => this.held.has(n))
      if (mine.length === 0) {
        break
      }

      if (rounds > 1_000) {
        throw new Error('the mailbox was still not empty after 1,000 rounds')
      }

      this.takes(mine)
    }

    this.box.waits(0)
    expect(this.box.stored(), 'envelopes that were never delivered').toEqual([])
    expectReleased(this.box.machine, [
      { '#owner': ['#envelopesInFlight', '#bytesInFlight'] },
      { '#index': ['#byId', { usage: ['#groups'] }] },
    ])
  }
}

function dispatch(steps: readonly Step[]): Scenario {
  const scenario = new Scenario()
  for (const step of steps) {
    scenario.take(step)
    scenario.listen()
    scenario.expectKept()
    scenario.expectCounted()
  }

  return scenario
}

describe('a mailbox under random events', () => {
  it('delivers every stored envelope to the owner unless it expires (invariants 1 to 4)', async () => {
    await fc.assert(
      fc.property(script(HEALTHY_STEPS), (steps) => dispatch(steps).settle()),
      { numRuns: cases(300) },
    )
  })

  it('maintains its invariants when the store fails at random (invariant 5)', async () => {
    await fc.assert(
      fc.property(script(STEPS), (steps) => dispatch(steps).settle()),
      { numRuns: cases(300) },
    )
  })

  it("behaves the same from the owner's point of view, no matter when it hibernates", async () => {
    const steps = script({
      put: STEPS.put,
      ack: STEPS.ack,
      waits: STEPS.waits,
      disconnect: STEPS.disconnect,
    })

    await fc.assert(
      fc.property(steps, fc.array(fc.boolean(), { maxLength: 60 }), (steps, hibernate) => {
        const [awake, sleepy] = [new Scenario(), new Scenario()]
        for (const each of [awake, sleepy]) {
          each.connect({ envelopes: 3, bytes: 64 * KIB }, undefined)
        }

        for (const [at, step] of steps.entries()) {
          if (hibernate[at] !== false) {
            sleepy.box.hibernate()
          }

          for (const each of [awake, sleepy]) {
            each.take(step)
            each.listen()
          }

          expect(sleepy.held).toEqual(awake.held)
          expect(sleepy.box.stored()).toEqual(awake.box.stored())
          expect(sleepy.box.machine.wakeAtMs).toBe(awake.box.machine.wakeAtMs)
        }
      }),
      { numRuns: cases(100) },
    )
  })

  it('returns each envelope in exactly one page while others are added and deleted', async () => {
    const envelopes = fc.array(priority, { minLength: 1, maxLength: 30 })
    const between = fc.array(fc.oneof(priority, fc.constant('take')), { maxLength: 30 })
    await fc.assert(
      fc.property(
        envelopes,
        between,
        fc.integer({ min: 1, max: 5 }),
        (envelopes, between, limit) => {
          const box = new TestMailbox(NO_RATE_LIMITS)
          for (const [n, priority] of envelopes.entries()) {
            box.put(n, { priority })
          }

          const read: number[] = []
          const taken = new Set<number>()
          let cursor: Uint8Array | undefined

          for (let at = 0; ; at++) {
            const page = box.machine.page(cursor, limit, box.nowMs)
            if (page === undefined) {
              throw new Error('the mailbox rejected its own cursor')
            }

            read.push(...page.envelopes.map(({ id }) => numberOf(id)))
            cursor = page.cursor

            if (!page.more && at >= between.length) {
              break
            }

            const next = between[at]
            if (next === 'take') {
              box.ack(at)
              taken.add(at)
            } else if (next !== undefined) {
              box.put(1_000 + at, { priority: next })
            }
          }

          expect(new Set(read).size).toBe(read.length)

          for (const n of box.stored()) {
            expect(read).toContain(n)
          }

          for (const n of envelopes.keys()) {
            if (!taken.has(n)) {
              expect(read).toContain(n)
            }
          }
        },
      ),
      { numRuns: cases(300) },
    )
  })
})
