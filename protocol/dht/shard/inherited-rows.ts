// After a split, a shard still reads rows that its parent holds. This file keeps the parent's
// answers for the duration of one call, and record-view.ts combines them with the shard's own rows.

import { toMapKey } from '../../core/base/encoding.ts'
import type { FoundRows, ShardLookup } from './types.ts'

export const NO_ROWS: FoundRows = { records: [], providers: [], heads: [] }

/** The rows that the parent has returned for this call's lookups. */
export class InheritedRows {
  readonly #byLookup = new Map<string, FoundRows>()

  /** `results` has one entry for each lookup. */
  add(lookups: readonly ShardLookup[], results: readonly FoundRows[]): void {
    for (const [index, lookup] of lookups.entries()) {
      const rows = results[index]
      if (rows !== undefined) {
        this.#byLookup.set(lookupId(lookup), rows)
      }
    }
  }

  get(lookup: ShardLookup): FoundRows | undefined {
    return this.#byLookup.get(lookupId(lookup))
  }
}

/** Returns a map key that is the same for equal lookups. */
export function lookupId(lookup: ShardLookup): string {
  switch (lookup.kind) {
    case 'record':
      return `${lookup.slot}/${lookup.withBytes}/${toMapKey(lookup.key)}`
    case 'providers':
      return `providers${toMapKey(lookup.key)}`
    case 'provider':
      return `provider${toMapKey(lookup.key)}${toMapKey(lookup.peer)}`
    case 'nearest':
      return `nearest${lookup.prefix}/${toMapKey(lookup.target)}`
  }
}

export function isLive(row: { readonly expiresAtMs: number } | undefined, nowMs: number): boolean {
  return row !== undefined && row.expiresAtMs > nowMs
}
