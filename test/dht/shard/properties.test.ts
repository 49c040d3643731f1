// Compares shards with a model that is a single map. Events happen in random order: records are
// written and expire, shards split, restart and delete expired records, and reports of splits
// arrive late.

import { describe, it } from 'vitest'
import { agreesWithModel, losesNothing } from './properties.ts'
import { memoryDisks } from './simulation.ts'

describe('shards, one request at a time', () => {
  it('give the same answers as a single map', () => agreesWithModel(memoryDisks, { runs: 100 }))
})

describe('shards, many requests at once', () => {
  it('lose no acknowledged record', () => losesNothing(memoryDisks, { runs: 100 }))
})
