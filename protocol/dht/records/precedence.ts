// Decides which of two records with the same key wins. The result does not depend on the order in
// which the records arrive, so all replicas converge. Shards have an extra rule for a record that
// was signed again only to extend its lifetime (see shard/requests.ts).

import { compareBytes } from '../key-space.ts'
import type { StoredRecord } from '../types.ts'

/**
 * Returns a positive number if `a` wins, a negative number if `b` wins, and 0 if they are equal.
 * The higher sequence number wins, and ties are broken by digest. The outcome of a tie is
 * effectively random, so an owner must increment the sequence number to change a record. Two values
 * with the same key are always equal.
 */
export function compareRecords(a: StoredRecord, b: StoredRecord): number {
  if (a.kind === 'value') {
    return b.kind === 'value' ? 0 : 1
  }

  if (b.kind === 'value') {
    return -1
  }

  return compareVersions(a, b)
}

/** The fields of a signed record that decide which one wins. */
export interface Version {
  readonly sequence: bigint
  readonly digest: Uint8Array
}

export function compareVersions(a: Version, b: Version): number {
  if (a.sequence !== b.sequence) {
    return a.sequence > b.sequence ? 1 : -1
  }

  return compareBytes(a.digest, b.digest)
}
