// Tests the metrics' allowances on an edge with very many payers.

import { expect, it, onTestFinished } from 'vitest'
import { Allowances, StateRow } from '../../../../durable-objects/features/monitoring/state-row.ts'

it('accepts 100,000 light payers for few rows of bounded size, and stops a heavy one among them', () => {
  // Multiples of the golden ratio are evenly spread, and the same in every run.
  let draws = 0
  const { random } = Math
  Math.random = () => (++draws * 0.618_033_988_75) % 1
  onTestFinished(() => {
    Math.random = random
  })

  const saved = { times: 0, payers: 0 }
  const put = (_key: string, { spent }: { spent: Map<number, number> }) => {
    saved.times++
    saved.payers = spent.size
  }
  const allowances = new Allowances(new StateRow({ get() {}, put } as never), 1)

  const rows = { light: 0, heavy: 0 }
  for (let index = 0; index < 100_000; index++) {
    rows.light += allowances.tryCharge(2 ** 47 + index, 3, 0) ? 3 : 0
    rows.heavy += allowances.tryCharge(7, 3, 0) ? 3 : 0
  }

  expect(rows.light).toBe(300_000)
  expect(saved.payers).toBeLessThanOrEqual(2_048)
  expect(saved.times).toBeLessThan(0.02 * rows.light)
  expect(rows.heavy).toBeLessThan(0.015 * rows.light)
})
