// Computes what a decision means. A *batch* is the set of vertices that one decision makes final. Its order, the outcome of each vertex and
// the next checkpoint depend only on that set, the previous checkpoint and the application's `apply`, so all members get the same result.

import { decodeCbor, encodeCbor } from '../core/base/cbor.ts'
import * as t from '../core/base/codec.ts'
import { CHECKPOINT, type Checkpoint, digestOf, ORDER, SUMMARY, seenOf, type Vertex } from './crypto/wire.ts'
import { DATA_BYTES_MAX, LIFETIME_CHECKPOINTS } from './limits.ts'

/** Changes the data for one vertex, and returns false if the vertex has lost a conflict. */
export type Apply = (vertex: Vertex, data: Map<unknown, unknown>) => boolean

export interface Batch {
  readonly number: number
  /** In their final order. */
  readonly vertices: readonly Vertex[]
  /** The encoded `ORDER` and `SUMMARY`. */
  readonly order: Uint8Array
  readonly summary: Uint8Array
  /** The hash of the summary, which names the batch in requests. */
  readonly digest: string
}

export const FIRST_CHECKPOINT: Checkpoint = { number: 0, recent: [], data: encodeCbor([new Map()], 'data') }

export const bytesOf = (vertices: readonly Vertex[]): number =>
  vertices.reduce((sum, { bytes }) => sum + bytes.length, 0)

export const dataOf = ({ data }: Pick<Checkpoint, 'data'>) => decodeCbor(data)[0] as Map<unknown, unknown>

/** Returns true if no decision after the checkpoint with this number may include the vertex. */
export const isExpired = (id: string, number: number): boolean => seenOf(id) + LIFETIME_CHECKPOINTS <= number

/** Returns the batch of these vertices, which must be listed with parents before children, and the checkpoint that follows from it. */
export function batchOf(before: Checkpoint, members: readonly Vertex[], apply: Apply): [Batch, Checkpoint] {
  const heights = new Map<string, number>()
  const heightOf = (id: string) => heights.get(id) ?? 0
  for (const { id, parents } of members) heights.set(id, 1 + Math.max(0, ...parents.map(heightOf)))
  const vertices = members.toSorted((a, b) => heightOf(a.id) - heightOf(b.id) || (a.id < b.id ? -1 : 1))
  const { data, outcomes } = applyAll(before, vertices, apply)
  const number = before.number + 1
  const ids = vertices.map(({ id }) => id)
  const after = { number, data, recent: [...before.recent, ...ids].filter((id) => !isExpired(id, number)) }
  const order = t.encode(
    ORDER,
    ids.map((id, at) => ({ id, isAccepted: outcomes[at] === true })),
  )
  const parents = new Set(vertices.flatMap(({ parents }) => parents))
  const summary = t.encode(SUMMARY, {
    number,
    order: digestOf(order),
    checkpoint: digestOf(t.encode(CHECKPOINT, after)),
    tips: ids.filter((id) => !parents.has(id)),
  })
  return [{ number, vertices, order, summary, digest: digestOf(summary) }, after]
}

function applyAll(before: Checkpoint, vertices: readonly Vertex[], apply: Apply) {
  const map = dataOf(before)
  const outcomes = vertices.map((vertex) => apply(vertex, map))
  try {
    const data = encodeCbor([map], 'data')
    if (data.length <= DATA_BYTES_MAX) return { data, outcomes }
  } catch {
    // A hostile value can be nested so deeply that the data cannot be encoded. That must not halt the DAG, so it counts as too large.
  }
  return { data: before.data, outcomes: [] }
}
