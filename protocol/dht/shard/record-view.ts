// Lets one call to a shard read its own rows and those of its parent as one: the shard's own row if
// it has one, and otherwise the parent's.
//
// If a child deleted its row too early, the parent's older row would reappear. So an expired row
// stays until its `deleteAtMs`, and reads as if there were no record.
//
// The shard's machine (machine.ts) first calls `listMissingLookups`, asks the parent for those, and
// puts the results in `InheritedRows`. After that, the view can answer every read synchronously.

import { toMapKey } from '../../core/base/formats/encoding.ts'
import { NO_BYTES } from '../../core/base/units.ts'
import { compareDistance } from '../key-space.ts'
import { DHT_CLOSEST_MAX } from '../limits.ts'
import type { Key, ShardRequest } from '../types.ts'
import { nearestKeys } from './nearest-keys.ts'
import {
  type FoundRows,
  type HeadRow,
  type ProviderRow,
  type RecordRow,
  type ServedRecord,
  type ShardLookup,
  type ShardStore,
  SLOTS_BY_KIND,
  type Slot,
} from './types.ts'

/** The parent's answers to the lookups of one call, by `lookupId`. */
type InheritedRows = ReadonlyMap<string, FoundRows>

type RecordLookup = Extract<ShardLookup, { kind: 'record' }>

const NO_ROWS: FoundRows = { records: [], providers: [], heads: [] }

function recordId(slot: Slot, key: Key): string {
  return slot + toMapKey(key)
}

function providerId(key: Key, peer: Uint8Array): string {
  return toMapKey(key) + toMapKey(peer)
}

export class RecordView {
  readonly #store: ShardStore
  /** The bits with which all keys of this shard begin. */
  readonly #prefix: string
  readonly #inherited: InheritedRows
  readonly #mayParentHaveRows: boolean
  readonly #nowMs: number
  /** The shard's own rows that this call has read or written. Undefined means there is none. */
  readonly #recordCache = new Map<string, RecordRow | undefined>()
  readonly #providerCache = new Map<string, ProviderRow | undefined>()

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
    if (!this.#mayParentHaveRows || this.#findInherited(lookup) !== undefined) {
      return false
    }

    if (lookup.kind === 'record') {
      return this.ownRecord(lookup.slot, lookup.key) === undefined
    }

    if (lookup.kind === 'provider') {
      return this.ownProvider(lookup.key, lookup.peer) === undefined
    }

    return true
  }

  /** Lists what the parent would have to supply for a request. */
  *#lookupsFor(request: ShardRequest): Iterable<ShardLookup> {
    switch (request.kind) {
      case 'get':
        // The slots are in order of preference, so a live row of our own ends the search.
        for (const slot of SLOTS_BY_KIND[request.of ?? 'any']) {
          if (isLive(this.ownRecord(slot, request.key), this.#nowMs)) {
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
  ownRecord(slot: Slot, key: Key): RecordRow | undefined {
    const cacheKey = recordId(slot, key)
    if (!this.#recordCache.has(cacheKey)) {
      this.#recordCache.set(cacheKey, this.#store.record(slot, key))
    }

    return this.#recordCache.get(cacheKey)
  }

  ownProvider(key: Key, peer: Uint8Array): ProviderRow | undefined {
    const cacheKey = providerId(key, peer)
    if (!this.#providerCache.has(cacheKey)) {
      this.#providerCache.set(cacheKey, this.#store.provider(key, peer))
    }

    return this.#providerCache.get(cacheKey)
  }

  putRecord(row: RecordRow): void {
    this.#store.putRecord(row)
    this.#recordCache.set(recordId(row.slot, row.key), row)
  }

  putProvider(row: ProviderRow): void {
    this.#store.putProvider(row)
    this.#providerCache.set(providerId(row.key, row.peer), row)
  }

  removeProvider({ key, peer }: ProviderRow): void {
    this.#store.removeProvider(key, peer)
    this.#providerCache.set(providerId(key, peer), undefined)
  }

  // ---- our rows and the parent's together -------------------------------------------------------

  /** Answers a lookup, either for a request to this shard or for a child. */
  find(lookup: ShardLookup): FoundRows {
    switch (lookup.kind) {
      case 'record': {
        const row = this.#visibleRecord(lookup)
        if (row === undefined) {
          return NO_ROWS
        }

        return { ...NO_ROWS, records: [lookup.withBytes ? row : { ...row, bytes: NO_BYTES }] }
      }

      case 'providers':
        return this.#findProviders(lookup)

      case 'provider': {
        const row = this.visibleProvider(lookup.key, lookup.peer)
        return { ...NO_ROWS, providers: row === undefined ? [] : [row] }
      }

      case 'nearest':
        return { ...NO_ROWS, records: this.#findNearest(lookup) }
    }
  }

  /** Returns the first record in the wanted slots that has not expired. */
  firstLiveRecord(request: ShardRequest & { readonly kind: 'get' }): ServedRecord | undefined {
    const { key, of: kind = 'any' } = request

    // Most shards have no parent to consult, and can use a single query that reads only the fields
    // of the answer.
    if (!this.#mayParentHaveRows) {
      return this.#store.firstLiveRecord(key, kind, this.#nowMs)
    }

    for (const slot of SLOTS_BY_KIND[kind]) {
      const row = this.#visibleRecord(lookupForGet(slot, key))
      if (row !== undefined) {
        return row
      }
    }

    return undefined
  }

  /** Returns the record that a `put` is compared with. */
  visibleRecordForPut(slot: Slot, key: Key): RecordRow | undefined {
    return this.#visibleRecord(lookupForPut(slot, key))
  }

  visibleProvider(key: Key, peer: Uint8Array): ProviderRow | undefined {
    const row = this.ownProvider(key, peer) ?? this.#parentProvider(key, peer)
    return isLive(row, this.#nowMs) ? row : undefined
  }

  /**
   * Returns until when a new row has to stay, so that an older record in the parent does not
   * reappear. If we have a row already, its `deleteAtMs` allows for that record.
   */
  hidesParentRecordUntilMs(slot: Slot, key: Key): number {
    const ownRow = this.ownRecord(slot, key)
    return ownRow?.deleteAtMs ?? this.#parentRecord(lookupForPut(slot, key))?.expiresAtMs ?? 0
  }

  /** Like `hidesParentRecordUntilMs`, for a provider. */
  hidesParentProviderUntilMs(key: Key, peer: Uint8Array): number {
    const ownRow = this.ownProvider(key, peer)
    return ownRow?.deleteAtMs ?? this.#parentProvider(key, peer)?.expiresAtMs ?? 0
  }

  /** Our own row hides the parent's even if it has expired, and then no record is visible. */
  #visibleRecord(lookup: RecordLookup): RecordRow | undefined {
    const row = this.ownRecord(lookup.slot, lookup.key) ?? this.#parentRecord(lookup)
    return isLive(row, this.#nowMs) ? row : undefined
  }

  #parentRecord(lookup: RecordLookup): RecordRow | undefined {
    return this.#findInherited(lookup)?.records[0]
  }

  #parentProvider(key: Key, peer: Uint8Array): ProviderRow | undefined {
    return this.#findInherited({ kind: 'provider', key, peer })?.providers[0]
  }

  #findInherited(lookup: ShardLookup): FoundRows | undefined {
    return this.#inherited.get(lookupId(lookup))
  }

  // ---- lookups whose result is a list -----------------------------------------------------------

  #findProviders(lookup: ShardLookup & { readonly kind: 'providers' }): FoundRows {
    const ownRows = this.#store.providers(lookup.key)
    const peers = new Set(ownRows.map(({ peer }) => toMapKey(peer)))
    const inherited = this.#findInherited(lookup) ?? NO_ROWS
    const notOverridden = inherited.providers.filter(({ peer }) => !peers.has(toMapKey(peer)))
    const providers = [...ownRows, ...notOverridden].filter((row) => isLive(row, this.#nowMs))

    return { ...NO_ROWS, providers, heads: this.#findHeads(providers, inherited.heads) }
  }

  /** Returns each head that the rows refer to once, from the parent's answer or our own store. */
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
  #findNearest(lookup: ShardLookup & { readonly kind: 'nearest' }): RecordRow[] {
    const { target, prefix } = lookup
    const ownRows = this.#findOwnNearest(prefix, target)

    const inherited = this.#findInherited(lookup) ?? NO_ROWS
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

function isLive(row: { readonly expiresAtMs: number } | undefined, nowMs: number): boolean {
  return row !== undefined && row.expiresAtMs > nowMs
}
