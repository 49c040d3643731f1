// Measures the traffic of a DAG and its agreement. docs/guides/dag.md quotes these results.

import { expect, it } from 'vitest'
import { TrafficWorld } from './traffic-world.ts'

const USUAL_SIGNATURE_MS = 2
/** Slow devices, between which a message takes from 4 to 12 seconds. */
const STARVED = {
  signatureMs: (): number => 300,
  lagMs: (index: number) => 2_000 + 200 * ((7 * index) % 20),
}

it.each([
  [2, 'all take 0.3 s', () => 300],
  [2.5, 'they take from 0 to 1 s', (index: number) => 50 * index],
  // The edge's round fails for the second decision, and the validators need several of their own.
  [3.5, 'all take 1 s', () => 1_000],
])(
  'keeps twenty voters within %d times their usual bytes when %s for each signature',
  (factor, _, signatureMs) => {
    const setup = { members: 20, seed: 1 }
    const usual = new TrafficWorld({ ...setup, signatureMs: () => USUAL_SIGNATURE_MS }).measure(20)
    const slow = new TrafficWorld({ ...setup, signatureMs }).measure(20)
    expect(slow).toBeLessThanOrEqual(factor * usual)
  },
)

it.each([
  [2, 'signatures take 1 s', { signatureMs: (): number => 1_000 }],
  [2, 'messages are 4 s late', { signatureMs: (): number => 100, lagMs: () => 2_000 }],
  // With one of the seeds, the edge's round fails, and the validators need several of their own.
  [2.5, 'messages are 4 to 12 s late', STARVED],
])('keeps sixty members within %d times their usual bytes when %s', (factor, _, starvation) => {
  for (const seed of [1, 2, 3]) {
    const setup = { members: 60, validators: 7, seed, signatureMs: () => USUAL_SIGNATURE_MS }
    const usual = new TrafficWorld(setup).measure(20)
    const starved = new TrafficWorld({ ...setup, ...starvation }).measure(20)
    expect(starved / usual, `seed ${seed}`).toBeLessThanOrEqual(factor)
  }
})

// With these seeds, the edge's round fails, and competing proposals arrive during the later ones.
it.each([1, 2])(
  'lets twenty starved voters finish a round of their own within 41 MB, with seed %i',
  (seed) => {
    const world = new TrafficWorld({ members: 20, seed, ...STARVED })
    expect(world.measure(20)).toBeLessThanOrEqual(41_000_000)
    expect(world.agreement.decisions.some(({ round }) => round > 0)).toBe(true)
  },
)

it('costs each member the same with 25, 50 and 100 members, if seven of them are validators', () => {
  for (const members of [25, 50, 100]) {
    const setup = { members, validators: 7, seed: 1, signatureMs: () => USUAL_SIGNATURE_MS }
    const bytesPerMember = new TrafficWorld(setup).measure(20) / members
    expect(bytesPerMember).toBeGreaterThan(175_000)
    expect(bytesPerMember).toBeLessThan(210_000)
  }
})
