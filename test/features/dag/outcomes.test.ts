// Tests the bounds on the outcomes that a checkpoint remembers. The contract suite tests what an
// application sees of them.

import { expect, it } from 'vitest'
import { computeOutcome, FIRST_CHECKPOINT } from '../../../protocol/features/dag/batch.ts'
import type { Checkpoint, Vertex } from '../../../protocol/features/dag/crypto/wire.ts'
import { LIFETIME_CHECKPOINTS } from '../../../protocol/features/dag/limits.ts'
import { findOutcome, nextAppendTimeMs } from '../../../protocol/features/dag/outcomes.ts'
import { appendIdOf } from './append-ids.ts'

const attempt = (author: string, number: number): Vertex => ({
  id: `0.${'A'.repeat(43)}`,
  appendId: appendIdOf(number),
  author,
  seen: 0,
  timeMs: 0,
  parents: [],
  value: new Uint8Array(),
  bytes: new Uint8Array(),
})

const finalise = (before: Checkpoint, vertices: readonly Vertex[]) =>
  computeOutcome(before, vertices, () => true).checkpoint

function advanceTo(number: number, checkpoint: Checkpoint): Checkpoint {
  return checkpoint.number < number ? advanceTo(number, finalise(checkpoint, [])) : checkpoint
}

const burst = Array.from({ length: 150 }, (_, number) => attempt('ada', number))

it('ignores a repeat in the last batch that can hold it, however many appends have followed', () => {
  const before = advanceTo(LIFETIME_CHECKPOINTS - 1, finalise(FIRST_CHECKPOINT, burst))
  const { batch } = computeOutcome(before, [attempt('ada', 0)], () => true)

  expect(batch.order).toHaveLength(0)
})

it('dates a new id after the forgotten ones, although the clock has gone back', () => {
  const checkpoint = advanceTo(LIFETIME_CHECKPOINTS + 1, finalise(FIRST_CHECKPOINT, burst))
  const id = { ...appendIdOf(1_000), timeMs: nextAppendTimeMs(checkpoint, 'ada', 0) }

  expect(findOutcome(checkpoint, 'ada', appendIdOf(0))).toBe('forgotten')
  expect(findOutcome(checkpoint, 'ada', id)).toBeUndefined()
})

it('keeps only the outcomes of the 100 most recent authors', () => {
  const others = Array.from({ length: 100 }, (_, number) => attempt(`guest ${number}`, 0))
  const crowded = finalise(finalise(FIRST_CHECKPOINT, burst), others)
  const checkpoint = advanceTo(LIFETIME_CHECKPOINTS + 2, crowded)

  expect(checkpoint.authors.flatMap(({ outcomes }) => outcomes)).toHaveLength(100)
  expect(findOutcome(checkpoint, 'ada', appendIdOf(149))).toBe('forgotten')
})
