// Types of a shard: its rows and store, its messages to its parent, and the inputs and effects of
// its machine.

import type { Key, Moved, ShardAnswer, ShardRequest } from '../types.ts'

/**
 * A key can hold one record of each kind, each in its own slot. Without slots, anyone could
 * displace a name by storing a value that hashes to the same key.
 */
export const SLOTS = [
  'announcement', // A peer's signed description of itself.
  'name', // A value that its signer can update.
  'ipns', // A name in the format of IPFS.
  'value', // Immutable content, stored under its hash.
] as const
export type Slot = (typeof SLOTS)[number]

/** Which records a `get` looks for. `any` prefers a signed record and falls back to a value. */
export type LookupKind = 'any' | 'signed' | 'value'
/** The slots to look at, in order of preference. */
export const SLOTS_BY_KIND: Readonly<Record<LookupKind, readonly Slot[]>> = {
  any: SLOTS,
  signed: SLOTS.filter((slot) => slot !== 'value'),
  value: ['value'],
}

export interface RecordRow {
  readonly slot: Slot
  readonly key: Key
  /**
   * The peer or client address (see quota.ts) whose quota this row counts against. It is
   * empty for an IPNS record from an unknown address.
   */
  readonly owner: Uint8Array
  /** The record's version. The higher one wins. It is 0 for a value. */
  readonly sequence: bigint
  /** SHA-256 of the record, which decides between equal versions. It is empty for a value. */
  readonly digest: Uint8Array
  /** The time after which the record is no longer served. */
  readonly expiresAtMs: number
  /**
   * When the row may be deleted. An expired row stays for as long as the parent has an older record
   * for its key, which would otherwise reappear.
   */
  readonly deleteAtMs: number
  /** The encoded record. */
  readonly bytes: Uint8Array
}

/** The part of a `RecordRow` that the answer to a `get` needs. */
export interface ServedRecord {
  readonly bytes: Uint8Array
  readonly expiresAtMs: number
}

/** Says that a peer can supply the content of a key. A peer signs a list of such keys at once. */
export interface ProviderRow {
  readonly key: Key
  readonly peer: Uint8Array
  /** The id of the list's `HeadRow`. */
  readonly head: Uint8Array
  /**
   * The key's position in that list. Together with the Merkle `path`, it proves the key is in it.
   */
  readonly index: number
  readonly path: Uint8Array
  readonly region: string
  readonly createdMs: number
  readonly expiresAtMs: number
  /** When the row may be deleted (see `RecordRow.deleteAtMs`). */
  readonly deleteAtMs: number
}

/** The signed part of a provider list, which is stored once for all of the list's keys. */
export interface HeadRow {
  readonly id: Uint8Array
  readonly peer: Uint8Array
  /** The encoded head. */
  readonly bytes: Uint8Array
}

/** How much of its quota one owner has used, in rows (records and providers) and in size. */
export interface ShardUsage {
  readonly records: number
  readonly bytes: number
}

/** The stored state of a shard, except its splits. */
export interface ShardState {
  /** Approximate number of rows, counting both records and providers. */
  readonly records: number
  /** The parent has no rows left. */
  readonly isParentDrained: boolean
  /** The shard is split and has no rows left. */
  readonly isDrained: boolean
}

export interface Split {
  readonly prefix: string
  readonly atMs: number
  /** True once the parent has acknowledged the split. */
  readonly reported: boolean
}

// ---- sweeps, which delete old rows one page at a time -------------------------------------------

/** The primary keys of the two tables that a sweep goes through. */
export type RecordId = { readonly slot: Slot; readonly key: Key }
export type ProviderId = { readonly key: Key; readonly peer: Uint8Array }

/** `after` is the last row of the previous page, or undefined at the beginning of a table. */
export type SweepCursor =
  | { readonly table: 'records'; readonly after: RecordId | undefined }
  | { readonly table: 'providers'; readonly after: ProviderId | undefined }

/** What a deleted row had been charged for. */
export interface DeletedRow {
  /** The peer or client address whose quota the row counted against. */
  readonly owner: Uint8Array
  readonly chargedBytes: number
  /** For a provider, the id of the head that the row referred to. */
  readonly head?: Uint8Array
}

/** The outcome of sweeping one page of a table. */
export interface SweptRows {
  readonly deleted: readonly DeletedRow[]
  /** Number of the page's rows that stay. */
  readonly keptCount: number
  /** The earliest time at which one of the remaining rows may be deleted. */
  readonly nextDeleteAtMs: number
  /** Undefined after the last page. */
  readonly next: SweepCursor | undefined
}

// ---- the store ----------------------------------------------------------------------------------

/**
 * A shard's storage. It is synchronous, so nothing can run between a decision and its writes. A
 * method that throws leaves the data unchanged.
 */
export interface ShardStore {
  /** Runs `work` in a transaction. Transactions cannot be nested. */
  atomically<T>(work: () => T): T

  record(slot: Slot, key: Key): RecordRow | undefined
  /** Returns the first record in the wanted slots that has not expired. */
  firstLiveRecord(key: Key, kind: LookupKind, nowMs: number): ServedRecord | undefined
  putRecord(row: RecordRow): void
  /**
   * Returns up to `limit` keys of unexpired announcements, starting at `from`. The range is
   * `from <= key <= to` going up, and `to <= key < from` going down.
   */
  announcedKeys(from: Key, to: Key, direction: 'up' | 'down', limit: number, nowMs: number): Key[]

  provider(key: Key, peer: Uint8Array): ProviderRow | undefined
  /** Returns all providers of the key, including expired ones. */
  providers(key: Key): ProviderRow[]
  putProvider(row: ProviderRow): void
  removeProvider(key: Key, peer: Uint8Array): void

  /** `uses` is the number of provider rows that refer to the head. */
  head(id: Uint8Array): (HeadRow & { readonly uses: number }) | undefined
  putHead(head: HeadRow, uses: number): void
  /**
   * Sets the number of provider rows that refer to a head, and deletes the head if that number
   * is 0.
   */
  setHeadUses(id: Uint8Array, uses: number): void

  usage(owner: Uint8Array): ShardUsage
  /** Stores an owner's usage, or deletes its row if the owner has no records or bytes left. */
  setUsage(owner: Uint8Array, usage: ShardUsage): void
  /** Counts the records and providers by adding up the usage of all owners. */
  countRows(): number

  /**
   * Examines up to `rowsMax` rows after the cursor, and deletes those that are due for deletion.
   */
  sweep(cursor: SweepCursor, rowsMax: number, nowMs: number): SweptRows

  state(): ShardState
  setState(state: ShardState): void
  splits(): Split[]
  putSplit(split: Split): void
  /** The size of the database. */
  readonly bytes: number
  /** False until the first write, which creates the tables. */
  readonly hasBeenWritten: boolean
}

// ---- between a shard and its parent -------------------------------------------------------------

/** A lookup of rows that the parent had before its split. */
export type ShardLookup =
  /** Without `withBytes`, the row comes back with empty `bytes`. */
  | { readonly kind: 'record'; readonly slot: Slot; readonly key: Key; readonly withBytes: boolean }
  | { readonly kind: 'providers'; readonly key: Key }
  | { readonly kind: 'provider'; readonly key: Key; readonly peer: Uint8Array }
  /** The announcements under `prefix` whose keys are nearest to the target. */
  | { readonly kind: 'nearest'; readonly target: Key; readonly prefix: string }

/** The unexpired rows that a lookup found. */
export interface FoundRows {
  readonly records: readonly RecordRow[]
  readonly providers: readonly ProviderRow[]
  readonly heads: readonly HeadRow[]
}

export type ParentAnswer =
  /** The parent has split, so the child is in use. `results` has one entry for each lookup. */
  | { readonly kind: 'split'; readonly isDrained: boolean; readonly results: readonly FoundRows[] }
  /** The parent has not split, so the child is not in use yet and must redirect its callers. */
  | Moved

// ---- the machine --------------------------------------------------------------------------------

export interface ShardStats {
  /** True until the shard splits. */
  readonly isLeaf: boolean
  /** Number of shards at or below this one that have not split. */
  readonly leaves: number
  /** Number of known splits of this shard and its descendants. */
  readonly version: number
  readonly records: number
  readonly bytes: number
  /** Number of requests that are waiting for the parent. */
  readonly held: number
  /** The average request rate. */
  readonly perSecond: number
}

/** `Origin` and `Child` are opaque handles with which the host identifies the caller to answer. */
export type ShardInput<Origin, Child> =
  /** A Worker has called with a batch of requests. */
  | {
      readonly kind: 'requests'
      readonly origin: Origin
      readonly requests: readonly ShardRequest[]
    }
  /** A child asks for rows from before the split. */
  | {
      readonly kind: 'childLookups'
      readonly child: Child
      readonly lookups: readonly ShardLookup[]
    }
  /** `answer` is undefined if the parent is busy or cannot be reached. */
  | {
      readonly kind: 'parentAnswered'
      readonly token: number
      readonly answer: ParentAnswer | undefined
    }
  /** A child, or a shard below it, has split. */
  | { readonly kind: 'childSplit'; readonly prefixes: readonly string[] }
  /** The outcome of a `reportSplit` effect. */
  | { readonly kind: 'splitReported'; readonly prefixes: readonly string[]; readonly ok: boolean }
  | { readonly kind: 'wake' }

export type ShardEffect<Origin, Child> =
  | { readonly kind: 'answer'; readonly to: Origin; readonly answers: readonly ShardAnswer[] }
  /** `answer` is undefined if the shard is busy. */
  | { readonly kind: 'answerChild'; readonly to: Child; readonly answer: ParentAnswer | undefined }
  /** The host should call the parent, and reply with `parentAnswered` under the same token. */
  | {
      readonly kind: 'queryParent'
      readonly token: number
      readonly parent: string
      readonly lookups: readonly ShardLookup[]
    }
  /** The host should tell the parent about these splits, and reply with `splitReported`. */
  | { readonly kind: 'reportSplit'; readonly parent: string; readonly prefixes: readonly string[] }
  /** The store threw an error. The affected requests are answered with `internal`. */
  | { readonly kind: 'storeFailed'; readonly error: unknown }
