// Clients that exchange mail are killed at random, and so is the edge. Each message must arrive
// once and in order, except that a message may be redelivered if its client was killed while
// handling it.

import { expect, it } from 'vitest'
import { killPeople } from './kills.ts'

// The test takes ten seconds, or several times as long on a busy machine.
const timeout = 240_000

it('mail survives kills of clients and of the edge, and arrives in order without duplicates', {
  timeout,
}, async () => {
  const seed = Math.floor(Math.random() * 2 ** 31)
  const { faults, counts } = await killPeople({ kills: 4, edgeShare: 0.25, cutShare: 0.5, seed })
  console.log(`mail (seed ${seed}): ${JSON.stringify(counts)}`)
  expect(faults).toEqual([])
  expect(counts.sent).toBeGreaterThan(10)
  expect(counts.heard).toBeGreaterThanOrEqual(counts.sent)
})
