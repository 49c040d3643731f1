// Checks the invariants of protocol/core/link/machine.ts under random events. Two links use paths
// that lose, duplicate and reorder frames, and that break and recover. Readers are slow, pages
// reload, and senders cancel messages.

import fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import type { PathName } from '../../../protocol/core/base/traffic.ts'
import { LINK_MESSAGE_BYTES_MAX, LINK_WINDOW_BYTES } from '../../../protocol/core/link/limits.ts'
import type { Lane } from '../../../protocol/core/wire/frames.ts'
import { cases } from '../../support/cases.ts'
import { expectReleased } from '../../support/released.ts'
import { LINK } from '../resources.ts'
import { GOOD_PATH, type Side, seeded, World } from './simulation.ts'

type Who = 'a' | 'b'
type Step =
  | {
      readonly do: 'send'
      readonly who: Who
      readonly lane: Lane
      readonly bytes: number
      readonly ttlMs: number
    }
  | { readonly do: 'open' | 'break'; readonly path: PathName }
  | { readonly do: 'wait'; readonly ms: number }
  | { readonly do: 'consume' | 'hold' | 'abandon' | 'reload' | 'cancel'; readonly who: Who }

const LANES: readonly Lane[] = ['messages', 'streams', 'service']

const who = fc.constantFrom<Who>('a', 'b')
const path = fc.constantFrom<PathName>('relay', 'direct')
const step: fc.Arbitrary<Step> = fc.oneof(
  {
    weight: 8,
    arbitrary: fc.record({
      do: fc.constant('send' as const),
      who,
      lane: fc.constantFrom(...LANES),
      bytes: fc.oneof(
        fc.constant(0),
        fc.integer({ min: 1, max: 100 }),
        fc.integer({ min: 1, max: 400_000 }),
      ),
      ttlMs: fc.constantFrom(10, 2_000, 300_000, 300_000),
    }),
  },
  {
    weight: 3,
    arbitrary: fc.record({ do: fc.constantFrom('open' as const, 'break' as const), path }),
  },
  {
    weight: 6,
    arbitrary: fc.record({
      do: fc.constant('wait' as const),
      ms: fc.constantFrom(0, 1, 30, 700, 5_000, 40_000),
    }),
  },
  {
    weight: 2,
    arbitrary: fc.record({
      do: fc.constantFrom('consume' as const, 'hold' as const, 'cancel' as const),
      who,
    }),
  },
  {
    weight: 1,
    arbitrary: fc.record({ do: fc.constantFrom('abandon' as const, 'reload' as const), who }),
  },
)

const conditions = fc.record({
  delayMs: fc.integer({ min: 0, max: 900 }),
  jitterMs: fc.integer({ min: 0, max: 300 }),
  loss: fc.constantFrom(0, 0, 0.1, 0.4),
  repeat: fc.constantFrom(0, 0, 0.3),
})

interface Sent {
  readonly from: Who
  readonly sendId: number
  readonly text: string
  /** True if no outcome is expected, because the message was cancelled or its page closed. */
  over: boolean
}

class Story {
  readonly world: World
  readonly sent: Sent[] = []
  reloads = 0
  #epochs = 1_000

  constructor(seed: number, relay: typeof GOOD_PATH, direct: typeof GOOD_PATH) {
    this.world = new World(seeded(seed))
    this.world.conditions = { relay, direct }
  }

  take(step: Step): void {
    const { world } = this
    switch (step.do) {
      case 'send': {
        const text = `${this.sent.length}`
        const { who: from, lane, bytes, ttlMs } = step
        const sendId = world.sends(world[from], text, { lane, bytes, ttlMs })
        this.sent.push({ from, sendId, text, over: false })
        return
      }

      case 'open':
        return world.opens(step.path)

      case 'break':
        return world.breaks(step.path)

      case 'wait':
        return world.after(step.ms)

      case 'hold':
        world[step.who].holding ??= []
        return

      case 'consume':
        return world.consumesAll(world[step.who])

      case 'abandon':
        return world.dispatch(world[step.who], { kind: 'abandon' })

      case 'cancel':
        return this.#cancel(step.who)

      case 'reload':
        return this.#reload()
    }
  }

  /** Repairs the network and reads everything, so that all messages can be settled. */
  heals(): void {
    const { world } = this
    world.conditions = { relay: GOOD_PATH, direct: GOOD_PATH }

    for (const side of [world.a, world.b]) {
      world.consumesAll(side)
      side.holding = undefined
    }

    world.opens('relay')
    world.after(400_000)
  }

  /** Call this after `heals`. */
  expectReleased(): void {
    const { world } = this

    // A receiver learns which fragments were abandoned only from the next frame on their lane.
    for (const lane of LANES) {
      world.sends(world.a, 'last', { lane })
      world.sends(world.b, 'last', { lane })
    }

    world.breaks('direct')
    world.after(10_000)

    for (const { machine } of [world.a, world.b]) {
      expectReleased(machine, [...LINK, 'wakeAtMs'])
    }
  }

  #cancel(from: Who): void {
    const mine = this.sent.filter((each) => each.from === from && !each.over)
    const last = mine.at(-1)
    if (last === undefined || this.world[from].outcomes.has(last.sendId)) {
      return
    }

    last.over = true
    this.world.dispatch(this.world[from], { kind: 'cancel', sendId: last.sendId })
  }

  #reload(): void {
    const { world } = this
    this.reloads++
    world.breaks('relay')
    world.breaks('direct')

    // A link belongs to one page, so both sides start over, and messages to the previous page need
    // no outcome.
    for (const side of [world.a, world.b]) {
      side.restarts(++this.#epochs)
      if (side.holding !== undefined) {
        side.holding = []
      }
    }

    for (const each of this.sent) {
      each.over = true
    }
  }
}

function expectOrdered(receiver: Side): void {
  const last = new Map<string, number>()
  for (const { lane, text } of receiver.delivered) {
    // Each number is greater than the last, so no message is repeated or out of order.
    expect(Number(text)).toBeGreaterThan(last.get(lane) ?? -1)
    last.set(lane, Number(text))
  }
}

describe('two links', () => {
  it('deliver messages in order and once per epoch, report one outcome for each message, and never loop', () => {
    fc.assert(
      fc.property(
        fc.array(step, { minLength: 10, maxLength: 80, size: 'max' }),
        fc.nat(),
        conditions,
        conditions,
        (steps, seed, relay, direct) => {
          const story = new Story(seed, relay, direct)
          for (const each of steps) {
            story.take(each)
          }

          story.heals()
          const { a, b } = story.world
          expectOrdered(a)
          expectOrdered(b)

          for (const { from, sendId, text, over } of story.sent) {
            const outcome = story.world[from].outcomes.get(sendId)
            if (!over) {
              expect(outcome).toBeDefined()
            }

            if (outcome !== 'acknowledged') {
              continue
            }

            const receiver = story.world.other(story.world[from])
            const times = receiver.delivered.filter((each) => each.text === text).length

            if (story.reloads === 0) {
              expect(times).toBe(1)
            } else {
              expect(times).toBeGreaterThan(0)
            }
          }

          expect([a.machine.isIdle, b.machine.isIdle]).toEqual([true, true])
          story.expectReleased()
        },
      ),
      { numRuns: cases(300) },
    )
  }, 60_000)

  it('buffer at most one window plus one message per lane at the receiver', () => {
    fc.assert(
      fc.property(
        fc.array(step, { minLength: 10, maxLength: 80, size: 'max' }),
        fc.nat(),
        conditions,
        (steps, seed, relay) => {
          const story = new Story(seed, relay, relay)
          for (const side of [story.world.a, story.world.b]) {
            side.holding = []
          }

          story.world.opens('relay')

          for (const each of steps) {
            if (each.do !== 'consume') {
              story.take(each)
            }

            for (const { holding } of [story.world.a, story.world.b]) {
              const held = (holding ?? []).reduce((sum, { bytes }) => sum + bytes, 0)
              expect(held).toBeLessThanOrEqual(2 * (LINK_WINDOW_BYTES + LINK_MESSAGE_BYTES_MAX))
            }
          }

          story.heals()
          story.expectReleased()
        },
      ),
      { numRuns: cases(50) },
    )
  }, 60_000)
})
