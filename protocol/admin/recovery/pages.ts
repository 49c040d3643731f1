// The format and limits of backups, and the requests with which the Worker backs up and restores a
// Durable Object. Whatever its class and tables, an object's storage is backed up as a sequence of
// pages. The *catalog* is the service that lists which objects have data.

import { DAY_MS, MIB } from '../../core/base/units.ts'
import { parseServiceObjectName } from '../../core/edge/service-object.ts'

/**
 * The stores that are included in backups. Durable Object classes are listed by binding, and
 * services by name. A test fails if a store is neither listed here nor left out on purpose. The
 * audit log must never be listed, because a restore could then erase it.
 */
export const BACKED_UP_STORES: readonly string[] = [
  'AGREEMENT_LOGS',
  'BACKENDS',
  'DOCUMENT_LOGS',
  'MAILBOXES',
  'SHARDS',
  'Y_WEBSOCKET_ROOMS',
  'attachment',
  'attachment-budget',
  'blacklist',
  'users',
]

/**
 * A restore normally charges what it writes to the edge's main storage budget. These stores have a
 * budget of their own, so they are not charged to the main one.
 */
export const SEPARATELY_BUDGETED: readonly string[] = ['attachment']

/** The maximum number of objects in one page of the catalog. */
export const CATALOG_PAGE_MAX = 1_000
/**
 * Cloudflare can restore an object to any point within this period, so the catalog remembers
 * deleted objects for that long.
 */
export const REWIND_WINDOW_MS = 30 * DAY_MS

/** Target length of a page. A page ends with the row that takes it over this length. */
export const PAGE_LENGTH = 4 * MIB
/**
 * The maximum size of a page. A row holds up to 2 MB, and JSON escaping can make it six times as
 * long.
 */
export const PAGE_BYTES_MAX = 24 * MIB
/** Number of rows read per query. */
export const PAGE_BATCH_ROWS = 16
/**
 * During a restore, pages are stored temporarily in rows of this size until the last page arrives.
 */
export const STAGED_ROW_BYTES = MIB
/** Cloudflare's limit on the length of an object name. */
export const OBJECT_NAME_LENGTH_MAX = 1_024

/**
 * A drill rehearses a restore in a throwaway network. Only objects in such a network can be erased.
 */
export const DRILL_NETWORK = /^drill-[\da-f]{32}\//

export interface StoredObject {
  /** The binding of the object's class in wrangler.toml. */
  readonly binding: string
  readonly name: string
}

/** Returns the name of an object's store, as used in `BACKED_UP_STORES` and by `restore --only`. */
export function storeName({ binding, name }: StoredObject): string {
  return binding === 'SERVICE_OBJECTS' ? parseServiceObjectName(name).service : binding
}

/** The service that lists all objects that have stored data. */
export interface CatalogService {
  /** Records that an object has data, or that its data was deleted. */
  recordObject(object: StoredObject, change: 'stored' | 'deleted'): void
  /**
   * Returns the next page of objects in one network, or in all networks. An empty page marks the
   * end.
   */
  list(network: string | undefined, after: StoredObject | undefined): StoredObject[]
}

/** The values are encoded as JSON by durable-objects/admin/recovery/values.ts. */
export interface PageContent {
  /**
   * The statements that create tables and indexes. These statements and `alarmAtMs` appear only in
   * the first page.
   */
  readonly schema?: readonly string[]
  readonly alarmAtMs?: number | null
  readonly rows: readonly (readonly [table: string, ...values: unknown[]])[]
  /** The entries of the key-value storage. */
  readonly entries: readonly (readonly [key: string, value: unknown])[]
}

export interface Page {
  readonly content: PageContent
  /** The cursor of the next page. */
  readonly next: string | null
  /** Changes with every write, so pages with the same version form a consistent snapshot. */
  readonly version: string
}

export interface PageWrite {
  /** An id that all pages of one restore share. */
  readonly restore: string
  /** The page's position in the backup, starting at 0. */
  readonly number: number
  readonly isLast: boolean
  /** If false, an object that already has data is left unchanged. */
  readonly mayReplace: boolean
  readonly bytes: Uint8Array
}

/**
 * The requests that the Worker sends to an object. A request that replaces the storage restarts the
 * object, so the call itself fails.
 */
export type RecoveryRequest =
  | { readonly kind: 'read'; readonly cursor: string | undefined }
  | ({ readonly kind: 'write' } & PageWrite)
  /**
   * Stores a marker before a point-in-time rollback. If the marker is gone afterwards, the rollback
   * succeeded.
   */
  | { readonly kind: 'mark'; readonly restore: string }
  /** Rolls the storage back to this time. */
  | { readonly kind: 'rewind'; readonly toMs: number }
  /** Deletes all data. */
  | { readonly kind: 'erase' }
  /** Asks the restarted object what it now stores. */
  | { readonly kind: 'confirm' }

export interface StorageState {
  /** The id of the last restore or marker, if there is one. */
  readonly lastRestore: string | undefined
  readonly isEmpty: boolean
}

/** What an object answers to each kind of request, unless it restarts first. */
export interface RecoveryAnswers {
  /** A `Page` as JSON. */
  readonly read: string
  readonly write: Outcome
  readonly mark: undefined
  readonly rewind: undefined
  readonly erase: undefined
  readonly confirm: StorageState
}

/**
 * The results of writing a page. An object holds each page back (`staged`) until the last one
 * arrives, and then replaces its storage (`restored`). The result is `skipped` if the object has
 * data that must not be replaced.
 */
export const OUTCOMES = ['staged', 'restored', 'skipped'] as const
export type Outcome = (typeof OUTCOMES)[number]

export function isEmptyPage({ rows, entries }: PageContent): boolean {
  return rows.length + entries.length === 0
}
