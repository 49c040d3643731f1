// Tests the order in which closed documents sync.

import { expect, it } from 'vitest'
import { syncPhases } from '../../client/documents/catalogue.ts'
import { DAY_MS } from '../../protocol/core/base/units.ts'

it('documents used in the last week sync first, then the 50 most frequently used, then the rest', () => {
  const rare = Array.from({ length: 50 }, (_, i) => [`rare ${i}`, { days: [950] }] as const)
  const items = new Map<string, { days: readonly number[] }>([
    ['old', { days: [1, 2, 3] }],
    ...rare,
    ['frequent', { days: [950, 960] }],
    ['recent', { days: [995] }],
  ])
  const [recent, frequent, others] = syncPhases(items, 1_000 * DAY_MS)
  expect([recent, frequent?.[0], frequent?.length, others]).toEqual([
    ['recent'],
    'frequent',
    50,
    ['rare 49', 'old'],
  ])
})
