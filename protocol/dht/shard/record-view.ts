// Gives one call to a DHT shard a single view of the shard's own rows and its parent's. When a
// shard splits, it keeps its rows until they expire, and new writes go to its two children. A child
// must therefore overlay its own rows on the parent's. Even an expired row of its own hides the
// parent's row, so a row's `deleteAtMs` can be later than its `expiresAtMs`.
//
// The shard's machine (machine.ts) first calls `listMissingLookups`, asks the parent for those, and
// puts the results in `InheritedRows`. After that, the view can answer every read synchronously.
//
// A key has one *slot* for each kind of record (see `SLOTS`). A *provider* is a peer that offers a
// key's content, and a *head* is the signed part of a provider's list of keys.

import { NO_BYTES } from '../../core/base/units.ts'
import { compareDistance, keyText } from '../key-space.ts'
import { DHT_CLOSEST_MAX } from '../limits.ts'
import type { Key, ShardRequest } from '../types.ts'
import { nearestKeys } from './nearest-keys.ts'
import {
  type FoundRows,
  type HeadRow,
  type ProviderRow,
  type RecordRow,
  type ShardLookup,
  type ShardStore,
  SLOTS_BY_KIND,
  type Slot,
} from './types.ts'

type RecordLookup = Extract<ShardLookup, { kind: 'record' }>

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

function lookupId(lookup: ShardLookup): string {
  switch (lookup.kind) {
    case 'record':
      return `${lookup.slot}${lookup.withBytes ? '+' : '-'}${keyText(lookup.key)}`
    case 'providers':
      return `providers${keyText(lookup.key)}`
    case 'provider':
      return `provider${keyText(lookup.key)}${keyText(lookup.peer)}`
    case 'nearest':
      return `nearest${lookup.prefix}/${keyText(lookup.target)}`
  }
}

export class RecordView {
  readonly #store: ShardStore
  /** The bits with which all keys of this shard begin. */
  readonly #prefix: string
  readonly #inherited: InheritedRows
  readonly #mayParentHaveRows: boolean
  readonly #nowMs: number
  /** The shard's own rows that this call has read or written. */
  readonly #records = new Map<string, RecordRow | undefined>()
  readonly #providerRows = new Map<string, ProviderRow | undefined>()

  constructor(
    store: ShardStore,
    prefix: string,
    inherited: InheritedRows,
    mayParentHaveRows: boolean,
    nowMs: number,
  ) {
    this.#store = store
    this.#prefix = prefix
    this.#inherited = inherited
    this.#mayParentHaveRows = mayParentHaveRows
    this.#nowMs = nowMs
  }

  // ---- what must be asked of the parent ---------------------------------------------------------

  /** Returns the distinct lookups that these requests need and the parent has not answered yet. */
  listMissingLookups(requests: readonly ShardRequest[]): ShardLookup[] {
    if (!this.#mayParentHaveRows) {
      return []
    }

    const missing = new Map<string, ShardLookup>()
    for (const request of requests) {
      for (const lookup of this.#lookupsFor(request)) {
        if (this.isMissing(lookup)) {
          missing.set(lookupId(lookup), lookup)
        }
      }
    }

    return [...missing.values()]
  }

  /** Returns true if the parent still has to be asked for this lookup. */
  isMissing(lookup: ShardLookup): boolean {
    if (!this.#mayParentHaveRows || this.#inherited.get(lookup) !== undefined) {
      return false
    }

    if (lookup.kind === 'record') {
      return this.localRecord(lookup.slot, lookup.key) === undefined
    }

    if (lookup.kind === 'provider') {
      return this.localProvider(lookup.key, lookup.peer) === undefined
    }

    return true
  }

  /** Lists what the parent would have to supply for a request. */
  *#lookupsFor(request: ShardRequest): Iterable<ShardLookup> {
    switch (request.kind) {
      case 'get':
        // A key can hold one record of each kind, each in its own slot. The slots are in order of
        // preference, so once we have a live row of our own, the later ones do not matter.
        for (const slot of SLOTS_BY_KIND[request.of ?? 'any']) {
          if (isLive(this.localRecord(slot, request.key), this.#nowMs)) {
            return
          }

          yield lookupForGet(slot, request.key)
        }

        return

      case 'put':
        yield lookupForPut(request.record.kind, request.record.key)
        return

      case 'provide':
        for (const { key } of request.keys) {
          yield { kind: 'provider', key, peer: request.head.peer }
        }
        return

      case 'providers':
        yield { kind: 'providers', key: request.key }
        return

      case 'closest':
        yield { kind: 'nearest', target: request.target, prefix: this.#prefix }
        return
    }
  }

  // ---- this shard's own rows --------------------------------------------------------------------

  /** Returns this shard's own row for the key, even if the row has expired. */
  localRecord(slot: Slot, key: Key): RecordRow | undefined {
    const cacheKey = slot + keyText(key)
    if (!this.#records.has(cacheKey)) {
      this.#records.set(cacheKey, this.#store.record(slot, key))
    }

    return this.#records.get(cacheKey)
  }

  localProvider(key: Key, peer: Uint8Array): ProviderRow | undefined {
    const cacheKey = keyText(key) + keyText(peer)
    if (!this.#providerRows.has(cacheKey)) {
      this.#providerRows.set(cacheKey, this.#store.provider(key, peer))
    }

    return this.#providerRows.get(cacheKey)
  }

  putRecord(row: RecordRow): void {
    this.#store.putRecord(row)
    this.#records.set(row.slot + keyText(row.key), row)
  }

  putProvider(row: ProviderRow): void {
    this.#store.putProvider(row)
    this.#providerRows.set(keyText(row.key) + keyText(row.peer), row)
  }

  removeProvider({ key, peer }: ProviderRow): void {
    this.#store.removeProvider(key, peer)
    this.#providerRows.set(keyText(key) + keyText(peer), undefined)
  }

  // ---- our rows and the parent's together -------------------------------------------------------

  /** Answers a lookup, either for a request to this shard or for a child. */
  find(lookup: ShardLookup): FoundRows {
    switch (lookup.kind) {
      case 'record': {
        const row = this.#findRecord(lookup)
        if (row === undefined) {
          return NOTHING
        }

        return { ...NOTHING, records: [lookup.withBytes ? row : { ...row, bytes: NO_BYTES }] }
      }

      case 'providers':
        return this.#findProviders(lookup)

      case 'provider': {
        const row = this.provider(lookup.key, lookup.peer)
        return { ...NOTHING, providers: row === undefined ? [] : [row] }
      }

      case 'nearest':
        return { ...NOTHING, records: this.#findNearest(lookup) }
    }
  }

  /**
   * Returns the record from this shard or its parent, or undefined if it is missing or has expired.
   */
  record(slot: Slot, key: Key): RecordRow | undefined {
    return this.#findRecord(lookupForGet(slot, key))
  }

  /** Returns the first record in the wanted slots that has not expired. */
  firstLiveRecord(
    request: ShardRequest & { readonly kind: 'get' },
  ): Pick<RecordRow, 'bytes' | 'expiresAtMs'> | undefined {
    const { key, of: kind = 'any' } = request

    // Most shards have no parent to consult, and can use a single query that reads only the fields
    // of the answer.
    if (!this.#mayParentHaveRows) {
      return this.#store.firstLiveRecord(key, kind, this.#nowMs)
    }

    for (const slot of SLOTS_BY_KIND[kind]) {
      const row = this.record(slot, key)
      if (row !== undefined) {
        return row
      }
    }

    return undefined
  }

  /** Returns the record that a `put` is compared with. */
  recordForPut(slot: Slot, key: Key): RecordRow | undefined {
    return this.#findRecord(lookupForPut(slot, key))
  }

  /**
   * Returns the earliest time at which a new row may be deleted. Deleting it sooner would expose an
   * older record in the parent.
   */
  minRecordDeleteAtMs(slot: Slot, key: Key): number {
    const localRow = this.localRecord(slot, key)
    if (localRow !== undefined) {
      return localRow.deleteAtMs // This already allows for the parent's record.
    }

    const inherited = this.#inherited.get(lookupForPut(slot, key))?.records[0]
    return inherited?.expiresAtMs ?? 0
  }

  provider(key: Key, peer: Uint8Array): ProviderRow | undefined {
    const localRow = this.localProvider(key, peer)
    if (localRow !== undefined) {
      return isLive(localRow, this.#nowMs) ? localRow : undefined
    }

    const inherited = this.#inherited.get({ kind: 'provider', key, peer })?.providers[0]
    return isLive(inherited, this.#nowMs) ? inherited : undefined
  }

  /** Like `minRecordDeleteAtMs`, for a provider. */
  minProviderDeleteAtMs(key: Key, peer: Uint8Array): number {
    const localRow = this.localProvider(key, peer)
    if (localRow !== undefined) {
      return localRow.deleteAtMs
    }

    const inherited = this.#inherited.get({ kind: 'provider', key, peer })?.providers[0]
    return inherited?.expiresAtMs ?? 0
  }

  #findRecord(lookup: RecordLookup): RecordRow | undefined {
    const localRow = this.localRecord(lookup.slot, lookup.key)
    if (localRow !== undefined) {
      return isLive(localRow, this.#nowMs) ? localRow : undefined
    }

    const inherited = this.#inherited.get(lookup)?.records[0]
    return isLive(inherited, this.#nowMs) ? inherited : undefined
  }

  #findProviders(lookup: ShardLookup & { readonly kind: 'providers' }): FoundRows {
    const localRows = this.#store.providers(lookup.key)
    const peers = new Set(localRows.map(({ peer }) => keyText(peer)))
    const inherited = this.#inherited.get(lookup) ?? NOTHING
    const notOverridden = inherited.providers.filter(({ peer }) => !peers.has(keyText(peer)))
    const providers = [...localRows, ...notOverridden].filter((row) => isLive(row, this.#nowMs))

    return { ...NOTHING, providers, heads: this.#findHeads(providers, inherited.heads) }
  }

  /** Returns the heads that these providers refer to, from the parent's answer or our own store. */
  #findHeads(providers: readonly ProviderRow[], inheritedHeads: readonly HeadRow[]): HeadRow[] {
    const inheritedById = new Map(inheritedHeads.map((head) => [keyText(head.id), head]))
    const neededIds = new Map(providers.map(({ head: id }) => [keyText(id), id]))
    const heads: HeadRow[] = []

    for (const [idText, id] of neededIds) {
      const head = inheritedById.get(idText) ?? this.#store.head(id)
      if (head !== undefined) {
        heads.push({ id: head.id, peer: head.peer, bytes: head.bytes })
      }
    }

    return heads
  }

  /** Finds the peers nearest to a key. Each peer's announcement is stored under its id. */
  #findNearest(lookup: ShardLookup & { readonly kind: 'nearest' }): RecordRow[] {
    const { target, prefix } = lookup
    const scan = (from: Key, to: Key, direction: 'up' | 'down', limit: number) =>
      this.#store.announcedKeys(from, to, direction, limit, this.#nowMs)
    const rows: RecordRow[] = []

    for (const key of nearestKeys(prefix, target, DHT_CLOSEST_MAX, scan)) {
      const row = this.#store.record('announcement', key)
      if (row !== undefined) {
        rows.push(row)
      }
    }

    // Add the parent's announcements, except those that a row of our own has replaced.
    for (const row of this.#inherited.get(lookup)?.records ?? []) {
      if (isLive(row, this.#nowMs) && this.#store.record('announcement', row.key) === undefined) {
        rows.push(row)
      }
    }

    rows.sort((a, b) => compareDistance(a.key, b.key, target))
    return rows.slice(0, DHT_CLOSEST_MAX)
  }
}

const NOTHING: FoundRows = { records: [], providers: [], heads: [] }

function lookupForGet(slot: Slot, key: Key): RecordLookup {
  return { kind: 'record', slot, key, withBytes: true }
}

/**
 * Builds the lookup for the record that a `put` would replace. A value's bytes are determined by
 * its key, so only its timestamps are fetched. For a signed record, the bytes are fetched too, in
 * order to tell a renewal from a change.
 */
function lookupForPut(slot: Slot, key: Key): RecordLookup {
  return { kind: 'record', slot, key, withBytes: slot !== 'value' }
}

function isLive(row: { readonly expiresAtMs: number } | undefined, nowMs: number): boolean {
  return row !== undefined && row.expiresAtMs > nowMs
}
