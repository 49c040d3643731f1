// The interface between the backend's Durable Object and the client that runs in it. The two are
// compiled with different global types, so they know each other only through this file.
//
// The *backend* is a client that acts for the application's server. The Durable Object gives it
// storage and an alarm (`BackendHost`), and passes it the server's requests, which are called jobs
// (`JobRunner`).

import type { Cost } from '../core/edge/budget/machine.ts'
import type { Payer } from '../core/edge/budget/payer.ts'
import type { RawValuesOf } from '../core/edge/settings/setting-types.ts'
import type { BACKEND_SETTINGS } from './settings.ts'

/** What the Durable Object provides. */
export interface BackendHost {
  readonly network: string
  /** The Worker's bindings and secrets. */
  readonly env: RawValuesOf<typeof BACKEND_SETTINGS> & { readonly IDENTITY_SECRET?: string }
  readonly store: BackendStore
  readonly safeguard: Safeguard
  /** Changes whenever the store is restored from a backup. */
  readonly restoreId: string
  /** Charges a storage budget of this network. Rejects with a quota error if that has run out. */
  pay(payer: Payer, cost: Cost): Promise<void>
  /** Sets the time of the next call of `JobRunner.resume`, or cancels that call. */
  setAlarm(atMs: number | undefined): void
}

/** What the backend must still know after losing its storage. The user directory keeps it. */
export interface Safeguard {
  addRoom(room: string): Promise<void>
  /** Resolves to all rooms whose key may have been handed out. */
  rooms(): Promise<string[]>
}

/** The object's storage. No request leaves the object until earlier writes are durable. */
export interface BackendStore {
  /**
   * Returns the entries from `from` (inclusive) to `to` (exclusive), in the order of their keys.
   */
  read(from: string, to: string, limit?: number): readonly BackendStoreEntry[]
  /** Writes all entries atomically, and deletes those whose value is undefined. */
  write(changes: ReadonlyMap<string, Uint8Array | undefined>): void
}

export interface BackendStoreEntry {
  readonly key: string
  readonly bytes: Uint8Array
}

/** Returns the value that is stored under one key. */
export function readValue(store: BackendStore, key: string): Uint8Array | undefined {
  // The key itself, if it exists, is the first entry of this range.
  const [first] = store.read(key, `${key} `, 1)
  return first?.key === key ? first.bytes : undefined
}

/** What the client provides to the Durable Object. */
export interface JobRunner {
  /** Does an encoded job, and resolves to its encoded outcome. */
  run(job: Uint8Array): Promise<Uint8Array>
  /** Continues whatever earlier jobs have left unfinished. */
  resume(): Promise<void>
}
