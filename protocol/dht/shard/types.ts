// Types of a DHT shard: its rows and store, its messages to its parent, and the inputs and effects of its machine.

import type { Key, Moved, ShardAnswer, ShardRequest } from '../types.ts'

/** A key may have one record in each slot. A name's key is a hash, and the hashed bytes can be stored as a value with the same key. */
export const SLOTS = ['announcement', 'name', 'ipns', 'value'] as const
export type Slot = (typeof SLOTS)[number]

/** The records that a `get` looks for. `any`: a signed record if there is one, else a value. */
export type LookupKind = 'any' | 'signed' | 'value'
/** The slots to look at, in order of preference. */
export const SLOTS_OF: Readonly<Record<LookupKind, readonly Slot[]>> = {
  any: SLOTS,
  signed: SLOTS.filter((slot) => slot !== 'value'),
  value: ['value'],
}

export interface RecordRow {
  readonly slot: Slot
  readonly key: Key
  /** The peer or the source whose quota it counts against. Empty for IPNS records without a source. */
  readonly owner: Uint8Array
  readonly sequence: bigint
  /** Empty for a value. */
  readonly digest: Uint8Array
  /** The record is not served from this time on. */
  readonly expiresAtMs: number
  /**
   * The row is deleted after this time. It is later than `expiresAtMs` if the parent has an older record, which would reappear otherwise.
   */
  readonly endsAtMs: number
  readonly bytes: Uint8Array
}

export interface ProviderRow {
  readonly key: Key
  readonly peer: Uint8Array
  /** The id of the signed head. */
  readonly head: Uint8Array
  readonly index: number
  readonly path: Uint8Array
  readonly region: string
  readonly createdMs: number
  readonly expiresAtMs: number
  /** As for records. */
  readonly endsAtMs: number
}

export interface HeadRow {
  readonly id: Uint8Array
  readonly peer: Uint8Array
  readonly bytes: Uint8Array
}

export interface ShardUsage {
  readonly records: number
  readonly bytes: number
}

/** The stored state of a shard, except its splits. */
export interface ShardState {
  /** Number of records and providers. It may be slightly wrong, and each sweep corrects it. */
  readonly records: number
  /** The parent has no rows left. */
  readonly isParentDrained: boolean
  /** The shard is split and has no rows left. */
  readonly isDrained: boolean
}

export interface Split {
  readonly prefix: string
  readonly atMs: number
  /** The parent knows of the split. */
  readonly told: boolean
}

export interface SweepCursor {
  readonly table: 'records' | 'providers'
  /** Undefined: from the beginning. */
  readonly after: { readonly slot: Slot; readonly key: Key; readonly peer: Uint8Array } | undefined
}

export interface Swept {
  /** Deleted rows. */
  readonly gone: readonly {
    /** The peer or the source whose quota it counted against. */
    readonly owner: Uint8Array
    readonly bytes: number
    readonly head?: Uint8Array
  }[]
  readonly left: number
  /** When the first of the remaining rows ends. */
  readonly earliestEndMs: number
  /** Undefined: that was the last page. */
  readonly next: SweepCursor | undefined
}

/**
 * The storage of a shard. It is synchronous, so a decision and its writes are not interrupted. A method that throws has changed nothing.
 */
export interface ShardStore {
  /** Runs `work` in a transaction. Transactions cannot be nested. */
  atomically<T>(work: () => T): T

  record(slot: Slot, key: Key): RecordRow | undefined
  /** Returns the first record in the wanted slots that has not expired. */
  live(key: Key, of: LookupKind, nowMs: number): Pick<RecordRow, 'bytes' | 'expiresAtMs'> | undefined
  putRecord(row: RecordRow): void
  /**
   * Returns the keys of announcements between two keys that have not expired, at most `limit`. `from` is included only if `way` is `up`.
   */
  announced(from: Key, to: Key, way: 'up' | 'down', limit: number, nowMs: number): Key[]

  provider(key: Key, peer: Uint8Array): ProviderRow | undefined
  /** Returns all providers of the key, expired ones too. */
  providers(key: Key): ProviderRow[]
  putProvider(row: ProviderRow): void
  removeProvider(key: Key, peer: Uint8Array): void

  head(id: Uint8Array): (HeadRow & { readonly uses: number }) | undefined
  putHead(head: HeadRow, uses: number): void
  /** Deletes the head if `uses` is 0. */
  setUses(id: Uint8Array, uses: number): void

  usage(owner: Uint8Array): ShardUsage
  /** Deletes the row if both numbers are 0. */
  setUsage(owner: Uint8Array, usage: ShardUsage): void
  /** Counts the records and providers. It adds up the quotas of all owners. */
  counted(): number

  /** Deletes the rows that have ended among the next ones. It looks at `rows` rows. */
  sweep(cursor: SweepCursor, rows: number, nowMs: number): Swept

  state(): ShardState
  setState(state: ShardState): void
  splits(): Split[]
  putSplit(split: Split): void
  readonly bytes: number
  /** True if the shard was ever written. Reading this creates no tables. */
  readonly exists: boolean
}

// ---- between a shard and its parent ---------------------------------------------------------------------------

/** A lookup of rows that the parent had before its split. */
export type ShardLookup =
  | { readonly kind: 'record'; readonly slot: Slot; readonly key: Key; readonly withBytes: boolean }
  | { readonly kind: 'providers'; readonly key: Key }
  | { readonly kind: 'provider'; readonly key: Key; readonly peer: Uint8Array }
  | { readonly kind: 'nearest'; readonly target: Key; readonly prefix: string }

/** The rows that a lookup found, without expired ones. */
export interface Finding {
  readonly records: readonly RecordRow[]
  readonly providers: readonly ProviderRow[]
  readonly heads: readonly HeadRow[]
}

export type ParentAnswer =
  /** The parent is split, so its children take writes or are split too. There is a finding for each lookup. */
  | { readonly kind: 'split'; readonly isDrained: boolean; readonly findings: readonly Finding[] }
  /** The parent is not split, so its children hold nothing. */
  | Moved

// ---- the machine ----------------------------------------------------------------------------------------------

/** `Origin` and `Child` are types of the host. They identify the caller to answer. */
export type ShardInput<Origin, Child> =
  | { readonly kind: 'asked'; readonly origin: Origin; readonly requests: readonly ShardRequest[] }
  | { readonly kind: 'childAsked'; readonly child: Child; readonly lookups: readonly ShardLookup[] }
  /** `answer` is undefined if the parent is busy or cannot be reached. */
  | { readonly kind: 'parentAnswered'; readonly token: number; readonly answer: ParentAnswer | undefined }
  /** A child, or a shard below it, has split. */
  | { readonly kind: 'childSplit'; readonly prefixes: readonly string[] }
  | { readonly kind: 'parentTold'; readonly prefixes: readonly string[]; readonly ok: boolean }
  | { readonly kind: 'wake' }

export type ShardEffect<Origin, Child> =
  | { readonly kind: 'answer'; readonly to: Origin; readonly answers: readonly ShardAnswer[] }
  /** `answer` is undefined if the shard is busy. */
  | { readonly kind: 'answerChild'; readonly to: Child; readonly answer: ParentAnswer | undefined }
  | {
      readonly kind: 'askParent'
      readonly token: number
      readonly parent: string
      readonly lookups: readonly ShardLookup[]
    }
  | { readonly kind: 'tellParent'; readonly parent: string; readonly prefixes: readonly string[] }
  /** An error of the store, for the log. Requests that it affects are answered with `internal`. */
  | { readonly kind: 'storeFailed'; readonly error: unknown }
