// Tests the mailbox client against the real mailbox while the connection, the edge and the store
// fail. Each stored envelope must be delivered once, and deleted after it is acknowledged.

import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { PRIORITIES } from '../../../protocol/core/base/containers/priority-queue.ts'
import { MAILBOX_HELD_WINDOWS } from '../../../protocol/mail/mailbox-client.ts'
import { cases } from '../../support/cases.ts'
import { expectReleased } from '../../support/released.ts'
import { WINDOW, World } from './simulation.ts'

type Step = (world: World) => void
const weighted = (weight: number, arbitrary: fc.Arbitrary<Step>) => ({ weight, arbitrary })
const always = (step: Step) => fc.constant(step)

const step: fc.Arbitrary<Step> = fc.oneof(
  weighted(
    8,
    fc
      .record({
        priority: fc.constantFrom(...PRIORITIES),
        bytes: fc.constantFrom(4_096, 4_096, 16_384),
      })
      .map(
        ({ priority, bytes }): Step =>
          (world) =>
            world.put(priority, bytes),
      ),
  ),
  weighted(
    8,
    fc.integer({ min: 1, max: 6 }).map(
      (count): Step =>
        (world) =>
          world.arrive(count),
    ),
  ),
  weighted(
    5,
    fc.record({ count: fc.integer({ min: 1, max: 4 }), from: fc.nat(9) }).map(
      ({ count, from }): Step =>
        (world) =>
          world.takes(count, from),
    ),
  ),
  weighted(
    4,
    fc.constantFrom(0, 10, 300, 6_000, 20_000).map(
      (ms): Step =>
        (world) =>
          world.after(ms),
    ),
  ),
  // These envelopes are more urgent than those that the client holds, so they arrive first after a
  // reconnect.
  weighted(
    3,
    always((world) => {
      for (let i = 0; i < 4; i++) {
        world.put('critical', 4_096)
      }
    }),
  ),
  weighted(
    3,
    always((world) => world.cut()),
  ),
  weighted(
    1,
    always((world) => world.silence()),
  ),
  weighted(
    1,
    always((world) => world.dispatch({ kind: 'networkChanged' })),
  ),
  weighted(
    2,
    fc.boolean().map(
      (survive): Step =>
        (world) =>
          world.restart(survive),
    ),
  ),
  weighted(
    1,
    fc.boolean().map(
      (failing): Step =>
        (world) => {
          world.store.failing = failing
        },
    ),
  ),
)

/** Repairs the connection and the store, and acknowledges all envelopes. */
function heal(world: World): void {
  world.store.failing = false
  for (let round = 0; round < 60; round++) {
    world.arrive(50)
    world.takes(50, 0)
    world.arrive(50)

    if (world.stillThere.length === 0) {
      return
    }

    world.after(2_000)
  }
}

describe('mailbox client with a real mailbox', () => {
  it('delivers each stored envelope exactly once under random failures', async () => {
    await fc.assert(
      fc.property(fc.array(step, { maxLength: 80 }), fc.nat(999), (steps, jitter) => {
        const world = new World(() => jitter / 1_000)
        for (const each of steps) {
          each(world)
          const most = WINDOW.envelopes * MAILBOX_HELD_WINDOWS
          if (world.ownerSocket.held > most) {
            throw new Error(`${world.ownerSocket.held} unacknowledged envelopes exceed the limit`)
          }

          if (world.ownerSocket.held !== world.held.length) {
            throw new Error(
              'the client and the test disagree on the number of unacknowledged envelopes',
            )
          }
        }

        heal(world)
        expect([...world.handed].sort((a, b) => a - b)).toEqual(
          [...world.stored].sort((a, b) => a - b),
        )
        expect([world.stillThere, world.ownerSocket.held]).toEqual([[], 0])
        expectReleased(world.ownerSocket, [{ '#client': ['#heldBytes', '#unsentAcks'] }])

        for (const reason of world.drops.keys()) {
          expect(['duplicate', 'over-window']).toContain(reason)
        }
      }),
      { numRuns: cases(300) },
    )
  })

  it('receives each envelope once, even if higher-priority envelopes arrive when it cannot hold any more', () => {
    const world = new World(() => 0.5)
    for (const priority of [...PRIORITIES].reverse()) {
      world.cut()

      for (let i = 0; i < 12; i++) {
        world.put(priority, 4_096)
      }

      world.after(2_000)
      world.arrive(30)
    }

    expect(world.ownerSocket.held).toBe(WINDOW.envelopes * MAILBOX_HELD_WINDOWS)
    expect(world.drops.get('over-window')).toBeGreaterThan(0)
    heal(world)
    expect([new Set(world.handed).size, world.handed.length, world.stillThere]).toEqual([
      48,
      48,
      [],
    ])
  })

  it('never reconnects if nothing fails, however many envelopes arrive', () => {
    const world = new World(() => 0.5)
    for (let i = 0; i < 200; i++) {
      world.put(PRIORITIES[i % 4] as (typeof PRIORITIES)[number], 4_096)

      if (i % 3 === 0) {
        world.arrive(4)
      }

      if (i % 5 === 0) {
        world.takes(2, i)
      }

      world.after(50)
    }

    for (let i = 0; i < 200; i++) {
      world.arrive(5)
      world.takes(1, i)
    }

    expect([world.handed.length, world.stillThere, world.sockets]).toEqual([200, [], 1])
    expect([...world.drops]).toEqual([])
  })
})
