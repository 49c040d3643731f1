// Applies a batch of changes to the DAG's data, and computes the next checkpoint.
//
// A *vertex* is one signed change. The members vote to make a *batch* of vertices final, and the
// state of the data after that batch is a *checkpoint*. The result depends only on the vertices,
// the previous checkpoint and the application's `apply`, so it is the same for all members.

import { decodeCbor, encodeCbor } from '../../core/base/formats/cbor.ts'
import * as t from '../../core/base/formats/codec.ts'
import {
  CHECKPOINT,
  type Checkpoint,
  computeDigest,
  ORDER,
  SUMMARY,
  type Vertex,
} from './crypto/wire.ts'
import { DATA_BYTES_MAX, LIFETIME_CHECKPOINTS } from './limits.ts'
import { recordOutcomes, withoutRepeats } from './outcomes.ts'

/** Changes the data for one vertex, and returns false if the vertex has lost a conflict. */
export type Apply = (vertex: Vertex, data: Map<string, unknown>) => boolean

export interface Batch {
  /** The number of the checkpoint that this batch leads to. */
  readonly number: number
  /** In their final order. */
  readonly vertices: readonly Vertex[]
  /** The encoded list of the vertices' ids, and whether each vertex was accepted. */
  readonly order: Uint8Array
  /** The encoded value that the members vote on: the tips, and hashes of the results. */
  readonly summary: Uint8Array
  /** The hash of the summary, which names the batch in requests. */
  readonly digest: string
}

export interface BatchOutcome {
  readonly checkpoint: Checkpoint
  readonly batch: Batch
}

export const FIRST_CHECKPOINT: Checkpoint = {
  number: 0,
  recent: [],
  authors: [],
  data: encodeCbor([new Map()], 'data'),
}

export const totalBytes = (vertices: readonly Vertex[]): number =>
  vertices.reduce((sum, { bytes }) => sum + bytes.length, 0)

/** Returns the data of a checkpoint as a new map, which the caller may change. */
export const copyData = ({ data }: Checkpoint) => decodeCbor(data)[0] as Map<string, unknown>

/**
 * Returns true if the vertex is too old for any batch after this checkpoint. A vertex must become
 * final within `LIFETIME_CHECKPOINTS` of the checkpoint on which it was written.
 */
export const isExpired = (id: string, checkpointNumber: number): boolean =>
  authorCheckpoint(id) + LIFETIME_CHECKPOINTS <= checkpointNumber

/** An id begins with the number of the newest checkpoint that its author knew. */
const authorCheckpoint = (id: string): number => Number.parseInt(id, 10)

/** Returns the ids of the *tips*: the vertices without a child, from which all others are found. */
export function findTips(vertices: readonly Vertex[]): string[] {
  const parents = new Set(vertices.flatMap(({ parents }) => parents))
  return vertices.map(({ id }) => id).filter((id) => !parents.has(id))
}

/** Applies vertices in their final order, and returns their batch and the next checkpoint. */
export function computeOutcome(
  before: Checkpoint,
  vertices: readonly Vertex[],
  apply: Apply,
): BatchOutcome {
  const firstAttempts = withoutRepeats(before, vertices)
  const applied = applyWhatFits(before, firstAttempts, apply)

  // A checkpoint lists the ids of final vertices until they expire, so that none is applied twice.
  const number = before.number + 1
  const finalIds = [...before.recent, ...vertices.map(({ id }) => id)]
  const recent = finalIds.filter((id) => !isExpired(id, number))
  const authors = recordOutcomes(before, firstAttempts, applied.results)
  const checkpoint: Checkpoint = { number, recent, authors, data: applied.data }

  const entries = firstAttempts.map(({ id }, index) => ({
    id,
    isAccepted: applied.results[index] ?? false,
  }))
  const order = t.encode(ORDER, entries)
  const summary = t.encode(SUMMARY, {
    checkpointNumber: number,
    orderHash: computeDigest(order),
    checkpointHash: computeDigest(t.encode(CHECKPOINT, checkpoint)),
    tips: findTips(vertices),
  })

  return { checkpoint, batch: { number, vertices, order, summary, digest: computeDigest(summary) } }
}

interface Applied {
  /** The authors whose vertices were applied. Those of all other authors are declined. */
  readonly authors: readonly string[]
  /** Whether each vertex was accepted. */
  readonly results: readonly boolean[]
  readonly data: Uint8Array
}

/** Applies the vertices, but declines those of authors who would make the data too large. */
function applyWhatFits(before: Checkpoint, vertices: readonly Vertex[], apply: Apply): Applied {
  // Returns undefined if the vertices of these authors make the data too large.
  const applyFor = (authors: readonly string[]): Applied | undefined => {
    const map = copyData(before)
    const results = vertices.map((vertex) => authors.includes(vertex.author) && apply(vertex, map))
    const data = encodeData(map)

    return data && { authors, results, data }
  }

  const authors = [...new Set(vertices.map(({ author }) => author))]
  const allApplied = applyFor(authors)
  if (allApplied !== undefined) {
    return allApplied
  }

  // Together, the vertices make the data too large. We add one author at a time and skip those who
  // do not fit, so that a hostile author cannot get the vertices of the others declined.
  let applied: Applied = { authors: [], results: vertices.map(() => false), data: before.data }
  for (const author of authors) {
    const withAuthor = applyFor([...applied.authors, author])
    if (withAuthor !== undefined) {
      applied = withAuthor
    }
  }

  return applied
}

/** Returns undefined if the data is too large for a checkpoint. */
function encodeData(map: Map<string, unknown>): Uint8Array | undefined {
  try {
    const data = encodeCbor([map], 'data')
    if (data.length > DATA_BYTES_MAX) {
      return undefined
    }

    // Nobody could continue from a checkpoint that cannot be decoded, so make sure that it can.
    decodeCbor(data)
    return data
  } catch {
    // A hostile value can be nested so deeply that the data cannot be encoded or decoded. That must
    // not halt the DAG, so it counts as too large.
    return undefined
  }
}
