// Compares shards with a single-map model while, in random order, records are written and expire, and shards split, restart,
// sweep and learn of splits late.

import { describe, it } from 'vitest'
import { agreesWithModel, losesNothing } from './properties.ts'
import { memoryDisks } from './simulation.ts'

describe('shards, one request at a time', () => {
  it('give the same answers as a single map', () => agreesWithModel(memoryDisks, { runs: 100 }))
})

describe('shards, many requests at once', () => {
  it('lose no acknowledged record', () => losesNothing(memoryDisks, { runs: 100 }))
})
