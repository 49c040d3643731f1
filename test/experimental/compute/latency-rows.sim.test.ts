// With `clusters`, a large group puts nearby peers in the same row of its grid.

import { expect, it } from 'vitest'
import { roundMs } from './latency-rows.ts'
import { AveragingWorld } from './world.ts'

/** Four sites of five peers each, with 5 ms inside a site and 100 ms between sites. */
const siteOf = (name: string) => Math.floor(((Number(name.slice(1)) || 1) - 1) / 5)
const latency = (a: string, b: string) => (siteOf(a) === siteOf(b) ? 5 : 100)

it('crosses between sites in only one of the three steps when the sites fit the rows', () => {
  expect(roundMs(20, latency, false) - roundMs(20, latency, true)).toBeGreaterThan(150)
})

it('still computes the exact mean of all peers when the rows are uneven', () => {
  const outcomes = new AveragingWorld(23, false, 1, { latency, clusters: true }).round((_, i) =>
    Array(50).fill(i),
  )
  expect(outcomes).toHaveLength(23)

  for (const { vector } of outcomes) {
    for (const value of vector) {
      expect(value).toBeCloseTo(11, 4)
    }
  }
})
