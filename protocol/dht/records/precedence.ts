// Decides which of two records with the same key wins. All callers get the same winner, in
// whatever order the records arrive. A shard also recognizes refreshed records (shard/row-precedence.ts).

import type { StoredRecord } from '../types.ts'
import { compareBytes } from './provider-list.ts'

/**
 * Returns a positive number if `a` wins, a negative one if `b` wins, and 0 if they are equal. The higher sequence wins. For the same
 * sequence the greater digest wins, which is random. So an owner takes the next sequence to change or extend a record. Values with the same
 * key have the same bytes, so they are equal.
 */
export function compareRecords(a: StoredRecord, b: StoredRecord): number {
  if (a.kind === 'value' || b.kind === 'value') return Number(a.kind === 'value') - Number(b.kind === 'value')
  return compareVersions(a, b)
}

/** The fields of a signed record that decide which one wins. */
export interface Version {
  readonly sequence: bigint
  readonly digest: Uint8Array
}

export function compareVersions(a: Version, b: Version): number {
  if (a.sequence !== b.sequence) return a.sequence > b.sequence ? 1 : -1
  return compareBytes(a.digest, b.digest)
}
