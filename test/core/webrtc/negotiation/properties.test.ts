// Applies random signalling and connection events to two peers. In the end both must share one
// connection, and no attempt may have exceeded its timeout. `Pair` throws if a machine loops, or
// wakes without changing its deadline.

import fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import {
  ATTEMPT_RETRY_MAX_MS,
  ATTEMPT_TIMEOUT_MS,
} from '../../../../protocol/core/webrtc/negotiation/timing.ts'
import { cases } from '../../../support/cases.ts'
import { seeded } from '../../link/simulation.ts'
import { anyFrame } from '../../wire/arbitrary.ts'
import { Pair, type Party } from './pair.ts'

type Who = 'polite' | 'other'
type Step = (pair: Pair) => void

const who = fc.constantFrom<Who>('polite', 'other')
const at = (step: (pair: Pair, party: Party) => void) =>
  who.map(
    (each): Step =>
      (pair) =>
        step(pair, pair[each]),
  )

const step: fc.Arbitrary<Step> = fc.oneof(
  { weight: 4, arbitrary: at((pair, party) => pair.connects(party)) },
  {
    weight: 2,
    arbitrary: fc.constant<Step>((pair) => {
      for (const each of pair.parties) {
        pair.connects(each)
      }
    }),
  },
  {
    weight: 8,
    arbitrary: fc.constantFrom(1, 20, 45, 100, 700, 3_000, 16_000, 100_000).map(
      (ms): Step =>
        (pair) =>
          pair.after(ms),
    ),
  },
  { weight: 2, arbitrary: at((pair, party) => pair.changesNetwork(party)) },
  { weight: 1, arbitrary: at((pair, party) => pair.changesNetwork(party, false)) },
  { weight: 1, arbitrary: at((pair, party) => pair.dispatch(party, { kind: 'networkChanged' })) },
  {
    weight: 1,
    arbitrary: at((pair, party) => pair.dispatch(party, { kind: 'signalingRestored' })),
  },
  { weight: 1, arbitrary: at((pair, party) => pair.dispatch(party, { kind: 'disconnect' })) },
  { weight: 1, arbitrary: fc.constant<Step>((pair) => pair.breaks()) },
  {
    weight: 1,
    arbitrary: fc.constant<Step>((pair) => {
      pair.network = true
    }),
  },
  {
    weight: 3,
    arbitrary: fc
      .record({
        loss: fc.constantFrom(0, 0.2, 0.6, 1),
        repeat: fc.constantFrom(0, 0.5),
        jitterMs: fc.constantFrom(0, 50, 2_000),
      })
      .map(
        (weather): Step =>
          (pair) =>
            void Object.assign(pair, weather),
      ),
  },
)

function lives(steps: readonly Step[], seed: number): Pair {
  const pair = new Pair(seeded(seed))
  for (const each of steps) {
    each(pair)
    for (const { machine, browser } of pair.parties) {
      // The browser has a connection if and only if the machine is attempting one or has one open.
      const { kind } = machine.state
      expect(kind === 'attempting' || kind === 'open').toBe(browser !== undefined)
    }
  }

  return pair
}

/** Closing must leave neither a connection nor a pending wake-up. */
function expectCleanClose(pair: Pair): void {
  for (const party of pair.parties) {
    pair.dispatch(party, { kind: 'disconnect' })
    expect(party.browser).toBeUndefined()
    expect(party.machine.wakeAtMs).toBeUndefined()
  }
}

describe('two peers with unreliable signals', () => {
  it('end up with the same open connection after the network recovers', () => {
    fc.assert(
      fc.property(
        fc.array(step, { minLength: 3, maxLength: 40, size: 'max' }),
        fc.nat(),
        (steps, seed) => {
          const pair = lives(steps, seed)
          Object.assign(pair, { loss: 0, repeat: 0, jitterMs: 0, network: true })

          for (const party of pair.parties) {
            pair.connects(party)
          }

          pair.after(2 * ATTEMPT_RETRY_MAX_MS)
          expect(pair.bothOpen).toBe(true)
          expectCleanClose(pair)
        },
      ),
      { numRuns: cases(500) },
    )
  }, 60_000)

  it('never spend longer than ATTEMPT_TIMEOUT_MS on an attempt', () => {
    fc.assert(
      fc.property(
        fc.array(step, { minLength: 3, maxLength: 40, size: 'max' }),
        fc.nat(),
        (steps, seed) => {
          const pair = lives(steps, seed)
          pair.breaks()

          for (let i = 0; i < 60; i++) {
            pair.after(1_000)
            for (const { machine, createdAtMs } of pair.parties) {
              if (machine.state.kind !== 'attempting') {
                continue
              }

              expect(pair.nowMs - createdAtMs).toBeLessThanOrEqual(ATTEMPT_TIMEOUT_MS)
            }
          }

          expect(pair.parties.every(({ machine }) => machine.state.kind !== 'open')).toBe(true)
          expectCleanClose(pair)
        },
      ),
      { numRuns: cases(200) },
    )
  }, 60_000)

  it('never throw, loop or wait forever because of hostile frames', () => {
    const frame = anyFrame.filter(({ kind }) =>
      ['offer', 'answer', 'candidates', 'decline'].includes(kind),
    )
    fc.assert(
      fc.property(
        fc.array(fc.tuple(frame, fc.nat({ max: 4 })), { maxLength: 40 }),
        fc.nat(),
        (frames, seed) => {
          const pair = new Pair(seeded(seed))
          pair.loss = 1

          for (const [each, connection] of frames) {
            const party = pair.other
            const id = connection === 0 ? (party.browser?.id ?? 1) : connection
            pair.dispatch(party, { kind: 'signal', frame: { ...each, connection: id } as never })
            pair.after(100)
          }

          pair.after(ATTEMPT_TIMEOUT_MS)
          expect(pair.other.machine.state.kind).not.toBe('attempting')
          expectCleanClose(pair)
        },
      ),
      { numRuns: cases(200) },
    )
  }, 60_000)
})
