// Writes and reads names while shards split and the edge is killed. Every acknowledged name must be
// found.

import { expect, it } from 'vitest'
import { killShards } from './kills.ts'

// This takes ten seconds, or several times as long on a busy machine.
it('loses no data when the edge is killed while shards split', {
  timeout: 240_000,
}, async () => {
  const seed = Math.floor(Math.random() * 2 ** 31)
  const { faults, counts } = await killShards({ kills: 3, seed })
  console.log(`shards (seed ${seed}): ${JSON.stringify(counts)}`)
  expect(faults).toEqual([])

  // Checks that many names were written, and that some shards split more than once.
  expect(counts.written).toBeGreaterThan(100)
  expect(counts.leaves).toBeGreaterThan(2)
  expect(counts.depth).toBeGreaterThan(5)
})
