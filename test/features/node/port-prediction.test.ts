// Tests which ports a peer predicts, and that the checks of two predicting peers meet.

import { expect, it } from 'vitest'
import {
  findPortStep,
  PREDICTED_PORTS,
  predictedCandidates,
} from '../../../protocol/features/node/port-prediction.ts'

const seenAt = (...ports: number[]) => ports.map((port) => ({ host: '203.0.113.1', port }))
const portsAfter = (ports: number[], isOfferer: boolean) =>
  predictedCandidates(seenAt(...ports), isOfferer).map((candidate) =>
    Number(candidate.split(' ')[5]),
  )

it.each([
  ['counts upwards', seenAt(4_000, 4_001), 1],
  ['counts downwards', seenAt(4_000, 3_998), -2],
  ['chooses random ports', seenAt(4_000, 51_234), undefined],
  ['keeps the port', seenAt(4_000, 4_000), undefined],
  ['was seen by only one server', seenAt(4_000), undefined],
  ['uses several addresses', [...seenAt(4_000), { host: '203.0.113.2', port: 4_001 }], undefined],
])('predicts ports only if there is a step, for a NAT that %s', (_, mapped, step) => {
  expect(findPortStep(mapped)).toBe(step)
  expect(predictedCandidates(mapped, true)).toHaveLength(step === undefined ? 0 : PREDICTED_PORTS)
})

it('predicts no port beyond the last one', () => {
  expect(portsAfter([65_532, 65_533], true)).toEqual([65_534, 65_535])
})

it('makes the checks of two peers meet when other flows have used up five of their ports', () => {
  const [offered, answered] = [portsAfter([4_000, 4_001], true), portsAfter([9_000, 8_998], false)]
  for (let a = 0; a <= 5; a++) {
    for (let b = 0; a + b <= 5; b++) {
      // Each check is written as the offerer's public port and the answerer's.
      const fromOfferer = answered.map((to, i) => `${4_002 + a + i} ${to}`)
      const fromAnswerer = offered.map((to, i) => `${to} ${8_996 - 2 * (b + i)}`)
      expect(
        fromOfferer.filter((check) => fromAnswerer.includes(check)),
        `${a} and ${b}`,
      ).not.toEqual([])
    }
  }
})
