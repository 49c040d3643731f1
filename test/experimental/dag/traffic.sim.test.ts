// Measures the traffic of a DAG and its agreement. docs/guides/dag.md quotes these results.

import { expect, it } from 'vitest'
import { TrafficWorld } from './traffic-world.ts'

const USUAL_SIGNATURE_MS = 2

it.each([
  ['all take 0.3 s', () => 300],
  ['all take 1 s', () => 1_000],
  ['they take from 0 to 1 s', (index: number) => 50 * index],
])(
  'keeps twenty voters within three times their usual bytes when %s for each signature',
  (_, signatureMs) => {
    const setup = { members: 20, seed: 1 }
    const usual = new TrafficWorld({ ...setup, signatureMs: () => USUAL_SIGNATURE_MS }).measure(20)
    const slow = new TrafficWorld({ ...setup, signatureMs }).measure(20)
    expect(slow).toBeLessThanOrEqual(3 * usual)
  },
)

it('costs each member the same with 25, 50 and 100 members, if seven of them are validators', () => {
  for (const members of [25, 50, 100]) {
    const setup = { members, validators: 7, seed: 1, signatureMs: () => USUAL_SIGNATURE_MS }
    const bytesPerMember = new TrafficWorld(setup).measure(20) / members
    expect(bytesPerMember).toBeGreaterThan(180_000)
    expect(bytesPerMember).toBeLessThan(200_000)
  }
})
