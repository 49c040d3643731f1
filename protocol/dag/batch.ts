// Computes what a decision means. A *batch* is the set of vertices that one decision makes final.
// Its order, the outcome of each vertex and the next checkpoint depend only on the tips, the
// previous checkpoint and the application's `apply`, so all members get the same result.

import { decodeCbor, encodeCbor } from '../core/base/cbor.ts'
import * as t from '../core/base/codec.ts'
import {
  CHECKPOINT,
  type Checkpoint,
  digestOf,
  ORDER,
  SUMMARY,
  type Vertex,
} from './crypto/wire.ts'
import { DATA_BYTES_MAX, LIFETIME_CHECKPOINTS } from './limits.ts'

/** Changes the data for one vertex, and returns false if the vertex has lost a conflict. */
export type Apply = (vertex: Vertex, data: Map<string, unknown>) => boolean
export type Batch = ReturnType<typeof outcomeOf>['batch']

export const FIRST_CHECKPOINT: Checkpoint = {
  number: 0,
  recent: [],
  data: encodeCbor([new Map()], 'data'),
}

export const bytesOf = (vertices: readonly Vertex[]): number =>
  vertices.reduce((sum, { bytes }) => sum + bytes.length, 0)

export const dataOf = ({ data }: Checkpoint) => decodeCbor(data)[0] as Map<string, unknown>

/**
 * Returns true if no decision after the checkpoint with this number may include the vertex. The id
 * alone tells that.
 */
export const isExpired = (id: string, number: number): boolean =>
  Number.parseInt(id, 10) + LIFETIME_CHECKPOINTS <= number

/** Returns the ids of those vertices that have no child among them. */
export function tipsOf(vertices: readonly Vertex[]): string[] {
  const parents = new Set(vertices.flatMap(({ parents }) => parents))
  return vertices.map(({ id }) => id).filter((id) => !parents.has(id))
}

/**
 * Applies vertices in their final order, and returns their batch and the next checkpoint. The
 * batch's `order` and `summary` are encoded, and its `digest`, the hash of the summary, names it in
 * requests.
 */
export function outcomeOf(before: Checkpoint, vertices: readonly Vertex[], apply: Apply) {
  const applyFor = (authors: readonly string[]) => {
    const map = dataOf(before)
    const results = vertices.map((vertex) => authors.includes(vertex.author) && apply(vertex, map))
    const data = encodeData(map)

    return data && { authors, results, data }
  }

  const authors = [...new Set(vertices.map(({ author }) => author))]

  // If the data does not fit, we add one author at a time, so that a hostile one cannot have the
  // vertices of the others declined.
  let applied = applyFor(authors)
  for (const author of applied ? [] : authors) {
    applied = applyFor([...(applied?.authors ?? []), author]) ?? applied
  }

  const entries = vertices.map(({ id }, at) => ({ id, isAccepted: Boolean(applied?.results[at]) }))
  const number = before.number + 1
  const recent = [...before.recent, ...vertices.map(({ id }) => id)].filter(
    (id) => !isExpired(id, number),
  )
  const checkpoint: Checkpoint = { number, recent, data: applied?.data ?? before.data }
  const order = t.encode(ORDER, entries)
  const hashes = { order: digestOf(order), checkpoint: digestOf(t.encode(CHECKPOINT, checkpoint)) }
  const summary = t.encode(SUMMARY, { number, ...hashes, tips: tipsOf(vertices) })

  return { checkpoint, batch: { number, vertices, order, summary, digest: digestOf(summary) } }
}

function encodeData(map: Map<string, unknown>): Uint8Array | undefined {
  try {
    const data = encodeCbor([map], 'data')
    // Nobody could continue from a checkpoint that cannot be decoded.
    return data.length <= DATA_BYTES_MAX && decodeCbor(data) ? data : undefined
  } catch {
    // A hostile value can be nested so deeply that the data cannot be encoded or decoded. That must
    // not halt the DAG, so it counts as too large.
    return undefined
  }
}
