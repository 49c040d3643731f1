// The backend's settings, and the interface between its Durable Object and the client that runs in
// it. The two are compiled with different global types, so they know each other only through this
// file.

import { optionalSecret } from '../../core/admission/keys.ts'
import type { Payments } from '../../core/edge/allowance/payments.ts'
import { integer, type RawValuesOf, secret } from '../../core/edge/settings/setting-types.ts'

export const BACKEND_SETTINGS = {
  BACKEND_SECRET: secret(
    "Secret from which the keys of your server and of rooms' documents are derived: at least 32 random characters. Without it, the edge uses `IDENTITY_SECRET`. Backups do not contain it, so [keep a copy](operations.md#secrets)",
    optionalSecret,
  ),
  BACKEND_KEY_VERSION: integer(
    "Version of your server's keys. Raise it only [after a leak](operations.md#if-identity_secret-leaks), because every room then gets a new, empty document",
    { default: 1, min: 1, max: 1_000_000 },
  ),
}

/** What the Durable Object provides. */
export interface BackendHost {
  readonly network: string
  /** The Worker's bindings and secrets. */
  readonly env: RawValuesOf<typeof BACKEND_SETTINGS> & { readonly IDENTITY_SECRET?: string }
  readonly store: BackendStore
  readonly safeguard: Safeguard
  /** Changes whenever the store is restored from a backup. */
  readonly restoreId: string
  /** Runs a task that charges a user. Rejects with a quota error if their allowance is used up. */
  runCharged: Payments['runCharged']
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
