// Clients that exchange mail are killed at random, and so is the edge. Each message must arrive in order and
// once, except that one which a killed client was handling may be delivered again.

import { expect, it } from 'vitest'
import { killPeople } from './kills.ts'

// It takes ten seconds, and several times as long on a busy machine.
const timeout = 240_000

it('mail survives kills of clients and of the edge, and arrives in order and once', {
  timeout,
}, async () => {
  const seed = Math.floor(Math.random() * 2 ** 31)
  const { faults, counts } = await killPeople({ kills: 4, edgeShare: 0.25, cutShare: 0.5, seed })
  process.stdout.write(`mail (seed ${seed}): ${JSON.stringify(counts)}\n`)
  expect(faults).toEqual([])
  expect(counts.sent).toBeGreaterThan(10)
  expect(counts.heard).toBeGreaterThanOrEqual(counts.sent)
})
