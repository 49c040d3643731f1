// Decides when an author signs its waiting appends, and how many of them share a vertex. A signature
// takes 5.3 kB, which every validator must download and verify, so a busy author should make few.

import { KIB } from '../../core/base/units.ts'
import { KEY_AND_SIGNATURE_BYTES } from '../agreement/crypto/wire.ts'
import { APPEND_HEADER_BYTES, type Vertex } from './crypto/wire.ts'
import { APPENDS_MAX, VALUE_BYTES_MAX, weigh } from './limits.ts'
import type { Pool } from './pool.ts'

/** While nothing is decided, appends still leave this often, so that the validators hold them. */
const COLLECT_MAX_MS = 1_000
/** What a vertex takes at most besides its appends. */
const VERTEX_OVERHEAD_BYTES = KEY_AND_SIGNATURE_BYTES + KIB

/** This tab's newest vertex. */
export interface LastVertex extends Pick<Vertex, 'id' | 'seen'> {
  readonly signedAtMs: number
}

/**
 * Returns when we may sign again. An author signs once between two checkpoints, since a second
 * vertex would rarely become final any sooner. A slow group thus gets fewer and larger vertices.
 */
export function findSigningTimeMs(last: LastVertex | undefined, pool: Pool): number {
  const isUnderWay = last?.seen === pool.checkpointNumber && pool.pending.has(last.id)
  return isUnderWay ? last.signedAtMs + COLLECT_MAX_MS : 0
}

/** Returns how many of the first appends fit into one vertex, which may weigh `weightMax`. */
export function countFittingAppends(
  appends: readonly { readonly value: Uint8Array }[],
  weightMax: number,
): number {
  let count = 0
  let bytes = 0

  for (const { value } of appends.slice(0, APPENDS_MAX)) {
    bytes += APPEND_HEADER_BYTES + value.length

    const isFull = count > 0 && bytes > VALUE_BYTES_MAX
    if (isFull || weigh(VERTEX_OVERHEAD_BYTES + bytes, count + 1) > weightMax) {
      break
    }

    count++
  }

  return count
}
