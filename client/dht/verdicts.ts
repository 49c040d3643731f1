// queries.ts sends each DHT query to two sources: the edge, and the *mesh* of peers that store
// records for each other. A *verdict* is the verified outcome of asking one of them. This file
// chooses between the two verdicts of a query.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { withDeadline } from '../../protocol/core/base/promises.ts'
import type { DhtRefusal } from '../../protocol/dht/types.ts'

/**
 * The outcome of verifying one source's answer. For any outcome other than `ok`, the other
 * source's answer may be used instead.
 */
export type Verdict<Value> =
  | { readonly kind: 'ok'; readonly value: Value }
  | { readonly kind: 'nothing' }
  | { readonly kind: 'refused'; readonly reason: DhtRefusal; readonly error: WaypostError }
  /** The answer failed verification. */
  | { readonly kind: 'invalid'; readonly error: WaypostError }
  /** `error` is undefined if the source simply did not answer. */
  | { readonly kind: 'unreachable'; readonly error: unknown }

/**
 * After the mesh finds a record, the lookup waits this long for the edge, which may have a newer
 * version.
 */
const EDGE_GRACE_MS = 1_000

export const NOTHING_FOUND = { kind: 'nothing' } as const

export const UNREACHABLE: Verdict<never> = { kind: 'unreachable', error: undefined }

/**
 * Prefers the edge's answer, which may be newer. If the mesh finds something first, the edge gets
 * one more second to answer.
 */
export async function awaitBestVerdict<Value>(
  edge: Promise<Verdict<Value>>,
  mesh: Promise<Verdict<Value>>,
): Promise<Verdict<Value>> {
  const first = await Promise.race([edge, mesh])

  // Once either source has found something, an edge that stays silent counts as unreachable.
  const fromEdge =
    first.kind === 'ok' ? await withDeadline(edge, EDGE_GRACE_MS, () => UNREACHABLE) : await edge

  return fromEdge.kind === 'ok' ? fromEdge : chooseVerdict(fromEdge, await mesh)
}

/** Uses the mesh's answer only if the mesh found something or the edge was unreachable. */
export function chooseVerdict<Value>(edge: Verdict<Value>, mesh: Verdict<Value>): Verdict<Value> {
  if (mesh.kind === 'ok') {
    return mesh
  }

  const hasOnlyMeshAnswered = edge.kind === 'unreachable' && mesh.kind !== 'unreachable'
  return hasOnlyMeshAnswered ? mesh : edge
}

/** Returns the value that was found, or undefined if there is none. Throws if the query failed. */
export function valueOrThrow<Value>(verdict: Verdict<Value>): Value | undefined {
  if (verdict.kind === 'ok') {
    return verdict.value
  }

  if (verdict.kind === 'nothing') {
    return undefined
  }

  throw (
    verdict.error ??
    new WaypostError('edge-unreachable', 'neither the edge nor any peer in the mesh answered')
  )
}
