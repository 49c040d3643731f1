// Tests the bounds on the outcomes that a checkpoint remembers. The contract suite tests what an
// application sees of them.

import { expect, it } from 'vitest'
import { decode, encode } from '../../../protocol/core/base/formats/codec.ts'
import { MIB } from '../../../protocol/core/base/units.ts'
import {
  computeOutcome,
  FIRST_CHECKPOINT,
  totalWeight,
} from '../../../protocol/features/dag/batch.ts'
import {
  CHECKPOINT,
  type Checkpoint,
  computeDigest,
  ORDER,
  OUTCOME_BYTES,
  type Vertex,
} from '../../../protocol/features/dag/crypto/wire.ts'
import {
  APPENDS_MAX,
  BATCH_BYTES_MAX,
  LIFETIME_CHECKPOINTS,
} from '../../../protocol/features/dag/limits.ts'
import {
  findOutcome,
  nextAppendTimeMs,
  outcomeBytes,
} from '../../../protocol/features/dag/outcomes.ts'
import { appendIdOf } from './append-ids.ts'

const ACCEPT_ALL = { validate: () => true, apply: () => true }
let vertexCount = 0

/** Returns a vertex with `count` appends, whose ids are numbered from `first`. */
const attempt = (author: string, first: number, count = 1): Vertex => ({
  id: `0.${computeDigest(new Uint8Array(++vertexCount))}`,
  author,
  seen: 0,
  timeMs: 0,
  parents: [],
  appends: Array.from({ length: count }, (_, index) => ({
    appendId: appendIdOf(first + index),
    value: new Uint8Array(),
  })),
  bytes: new Uint8Array(),
})

const finalise = (before: Checkpoint, vertices: readonly Vertex[]) =>
  computeOutcome(before, vertices, ACCEPT_ALL).checkpoint

function advanceTo(number: number, checkpoint: Checkpoint): Checkpoint {
  return checkpoint.number < number ? advanceTo(number, finalise(checkpoint, [])) : checkpoint
}

const burst = [attempt('ada', 0, 150)]

it('ignores a repeat in the last batch that can hold it, however many appends have followed', () => {
  const before = advanceTo(LIFETIME_CHECKPOINTS - 1, finalise(FIRST_CHECKPOINT, burst))
  const { batch } = computeOutcome(before, [attempt('ada', 0)], ACCEPT_ALL)

  expect(decode(ORDER, batch.order)).toMatchObject([{ results: ['ignored'] }])
})

it('dates a new id after the forgotten ones, although the clock has gone back', () => {
  const checkpoint = advanceTo(LIFETIME_CHECKPOINTS + 1, finalise(FIRST_CHECKPOINT, burst))
  const id = appendIdOf(nextAppendTimeMs(checkpoint, 'ada', 0))

  expect(findOutcome(checkpoint, 'ada', appendIdOf(0))).toBe('forgotten')
  expect(findOutcome(checkpoint, 'ada', id)).toBeUndefined()
})

it('keeps only the outcomes of the 100 most recent authors', () => {
  const others = Array.from({ length: 100 }, (_, number) => attempt(`guest ${number}`, 0))
  const crowded = finalise(finalise(FIRST_CHECKPOINT, burst), others)
  const checkpoint = advanceTo(LIFETIME_CHECKPOINTS + 2, crowded)

  const keptBytes = checkpoint.authors.reduce((sum, author) => sum + outcomeBytes(author), 0)
  expect(keptBytes).toBe(100 * OUTCOME_BYTES)
  expect(findOutcome(checkpoint, 'ada', appendIdOf(149))).toBe('forgotten')
})

it('keeps a checkpoint below 5 MiB while every batch is full of tiny appends', () => {
  let checkpoint = FIRST_CHECKPOINT
  let appendCount = 0

  while (checkpoint.number < LIFETIME_CHECKPOINTS + 8) {
    const vertices: Vertex[] = []
    while (totalWeight(vertices) < BATCH_BYTES_MAX) {
      vertices.push(attempt('eve', appendCount, APPENDS_MAX))
      appendCount += APPENDS_MAX
    }

    checkpoint = finalise(checkpoint, vertices)
  }

  expect(encode(CHECKPOINT, checkpoint).length).toBeLessThan(5 * MIB)
})
