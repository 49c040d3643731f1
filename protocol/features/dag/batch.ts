// Applies a batch to the DAG's data, and computes the next checkpoint. The result depends only on
// the vertices, the previous checkpoint and the application's rules, so it is the same for all
// members.

import { decodeCbor, encodeCbor } from '../../core/base/formats/cbor.ts'
import * as t from '../../core/base/formats/codec.ts'
import {
  type Append,
  appendsOf,
  CHECKPOINT,
  type Checkpoint,
  computeDigest,
  ORDER,
  SUMMARY,
  type Vertex,
} from './crypto/wire.ts'
import { DATA_BYTES_MAX, LIFETIME_CHECKPOINTS, weigh } from './limits.ts'
import { recordOutcomes, withoutRepeats } from './outcomes.ts'

/**
 * If an author's appends make the data too large, we try smaller parts of them. Each attempt
 * applies the batch again, so their number is limited. This finds one culprit in a full batch.
 */
const SEARCH_ATTEMPTS_MAX = 26

export interface Rules {
  /** Checks an append on its own. */
  validate(append: Append): boolean
  /** Changes the data, and returns false if the append has lost a conflict. */
  apply(append: Append, data: Map<string, unknown>): boolean
}

export interface Batch {
  /** The number of the checkpoint that this batch leads to. */
  readonly number: number
  /** In their final order. */
  readonly vertices: readonly Vertex[]
  /** The encoded list of the vertices' ids, with the results of their appends. */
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

export const weightOf = ({ bytes, appends }: Vertex): number => weigh(bytes.length, appends.length)

export const totalWeight = (vertices: readonly Vertex[]): number =>
  vertices.reduce((sum, vertex) => sum + weightOf(vertex), 0)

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
  rules: Rules,
): BatchOutcome {
  const appendsByVertex = new Map(vertices.map((vertex) => [vertex.id, appendsOf(vertex)]))
  const valid = [...appendsByVertex.values()].flat().filter((append) => rules.validate(append))
  const finalAppends = withoutRepeats(before, valid)
  const { accepted, data } = applyWhatFits(before, finalAppends, rules)

  // A checkpoint lists the ids of final vertices until they expire, so that none is applied twice.
  const number = before.number + 1
  const finalIds = [...before.recent, ...vertices.map(({ id }) => id)]
  const recent = finalIds.filter((id) => !isExpired(id, number))
  const authors = recordOutcomes(before, finalAppends, accepted)
  const checkpoint: Checkpoint = { number, recent, authors, data }

  const finals = new Set(finalAppends)
  const resultOf = (append: Append) => {
    if (!finals.has(append)) {
      return 'ignored'
    }

    return accepted.has(append) ? 'accepted' : 'declined'
  }

  const entries = [...appendsByVertex].map(([id, own]) => ({ id, results: own.map(resultOf) }))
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
  /** The appends that were passed to `apply`. All others are declined. */
  readonly admitted: ReadonlySet<Append>
  readonly accepted: ReadonlySet<Append>
  readonly data: Uint8Array
}

/** Applies the appends, but declines those that would make the data too large. */
function applyWhatFits(before: Checkpoint, appends: readonly Append[], rules: Rules): Applied {
  let applied: Applied = { admitted: new Set(), accepted: new Set(), data: before.data }

  // Applies a part together with all that we have admitted, and keeps the result if it fits.
  const tryToAdmit = (part: readonly Append[]): boolean => {
    const admitted = new Set([...applied.admitted, ...part])
    const map = copyData(before)
    const accepted = appends.filter((append) => admitted.has(append) && rules.apply(append, map))
    const data = encodeData(map)
    if (data !== undefined) {
      applied = { admitted, accepted: new Set(accepted), data }
    }

    return data !== undefined
  }

  if (tryToAdmit(appends)) {
    return applied
  }

  // Every author gets an attempt, so that a hostile one cannot get the others' appends declined.
  const byAuthor = [...Map.groupBy(appends, ({ vertex }) => vertex.author).values()]
  const misfits = byAuthor.filter((own) => !tryToAdmit(own))

  // We halve what has not fitted, so that one append does not take its neighbours down with it.
  const halve = (part: readonly Append[]) => {
    const middle = Math.floor(part.length / 2)
    return middle > 0 ? [part.slice(0, middle), part.slice(middle)] : []
  }

  const untried = misfits.flatMap(halve)
  for (let attempts = 0; attempts < SEARCH_ATTEMPTS_MAX && untried.length > 0; attempts++) {
    const part = untried.shift() as Append[]
    if (!tryToAdmit(part)) {
      untried.push(...halve(part))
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
