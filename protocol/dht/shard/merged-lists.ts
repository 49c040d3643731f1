// Answers the two lookups whose result is a list: the providers of a key, and the peers nearest to
// a key. Each merges a shard's own rows with its parent's. Where both have a row, its own wins.

import { toMapKey } from '../../core/base/encoding.ts'
import { compareDistance } from '../key-space.ts'
import { DHT_CLOSEST_MAX } from '../limits.ts'
import type { Key } from '../types.ts'
import { type InheritedRows, isLive, NO_ROWS } from './inherited-rows.ts'
import { nearestKeys } from './nearest-keys.ts'
import type {
  FoundRows,
  HeadRow,
  ProviderRow,
  RecordRow,
  ShardLookup,
  ShardStore,
} from './types.ts'

export class MergedLists {
  readonly #store: ShardStore
  readonly #inherited: InheritedRows
  readonly #nowMs: number

  constructor(store: ShardStore, inherited: InheritedRows, nowMs: number) {
    this.#store = store
    this.#inherited = inherited
    this.#nowMs = nowMs
  }

  findProviders(lookup: ShardLookup & { readonly kind: 'providers' }): FoundRows {
    const ownRows = this.#store.providers(lookup.key)
    const peers = new Set(ownRows.map(({ peer }) => toMapKey(peer)))
    const inherited = this.#inherited.get(lookup) ?? NO_ROWS
    const notOverridden = inherited.providers.filter(({ peer }) => !peers.has(toMapKey(peer)))
    const providers = [...ownRows, ...notOverridden].filter((row) => isLive(row, this.#nowMs))

    return { ...NO_ROWS, providers, heads: this.#findHeads(providers, inherited.heads) }
  }

  /**
   * A peer signs one list of all the keys that it provides, and its rows refer by id to the signed
   * part, the *head*. Returns each of those heads once, from the parent's answer or our own store.
   */
  #findHeads(providers: readonly ProviderRow[], inheritedHeads: readonly HeadRow[]): HeadRow[] {
    const inheritedById = new Map(inheritedHeads.map((head) => [toMapKey(head.id), head]))
    const headIds = providers.map((provider) => provider.head)
    const distinctIds = new Map(headIds.map((id) => [toMapKey(id), id]))
    const heads: HeadRow[] = []

    for (const [idText, id] of distinctIds) {
      const head = inheritedById.get(idText) ?? this.#store.head(id)
      if (head !== undefined) {
        heads.push({ id: head.id, peer: head.peer, bytes: head.bytes })
      }
    }

    return heads
  }

  /** Finds the peers nearest to a key. Each peer's announcement is stored under its id. */
  findNearest(lookup: ShardLookup & { readonly kind: 'nearest' }): RecordRow[] {
    const { target, prefix } = lookup
    const ownRows = this.#findOwnNearest(prefix, target)

    const inherited = this.#inherited.get(lookup) ?? NO_ROWS
    const notOverridden = inherited.records
      .filter((row) => isLive(row, this.#nowMs))
      .filter((row) => this.#store.record('announcement', row.key) === undefined)

    const rows = [...ownRows, ...notOverridden]
    rows.sort((a, b) => compareDistance(a.key, b.key, target))
    return rows.slice(0, DHT_CLOSEST_MAX)
  }

  /** `prefix` is that of the shard that wants to know, which may be a child of this one. */
  #findOwnNearest(prefix: string, target: Key): RecordRow[] {
    const scan = (from: Key, to: Key, direction: 'up' | 'down', limit: number) =>
      this.#store.announcedKeys(from, to, direction, limit, this.#nowMs)
    const rows: RecordRow[] = []

    for (const key of nearestKeys(prefix, target, DHT_CLOSEST_MAX, scan)) {
      const row = this.#store.record('announcement', key)
      if (row !== undefined) {
        rows.push(row)
      }
    }

    return rows
  }
}
