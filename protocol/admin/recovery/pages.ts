// The format of backups. The storage of an object is a sequence of pages, whatever its class and its tables.

import { MIB } from '../../core/base/units.ts'
import { parseBookkeeperName } from '../../core/edge/bookkeeper.ts'

// Limits of backups, and what they contain.

/**
 * The stores that backups read and restores write: classes by their binding, and Bookkeeper services by their name. A test fails if a
 * store is neither listed here nor left out on purpose. The audit log must never be listed, because a restore could then erase it.
 */
export const BACKED_UP: readonly string[] = [
  'AGREEMENT_LOGS',
  'DOCUMENT_LOGS',
  'MAILBOXES',
  'SHARDS',
  'Y_WEBSOCKET_ROOMS',
  'blacklist',
]

/** Objects in one answer of the catalog. */
export const CATALOG_PAGE_MAX = 1_000
/** Cloudflare can restore an object to any time of this period. So the catalog keeps deleted objects that long. */
export const TIME_TRAVEL_MS = 30 * 86_400_000

/** A page ends with the row that takes it above this length. */
export const PAGE_LENGTH = 4 * MIB
/** A row has at most 2 MB, which JSON can make six times as long. */
export const PAGE_BYTES_MAX = 24 * MIB
/** Rows of one query. */
export const PAGE_BATCH_ROWS = 16
/** Pages wait in rows of this size until the last one has come. */
export const STAGED_ROW_BYTES = MIB
/** Cloudflare's limit for the name of an object. */
export const OBJECT_NAME_LENGTH_MAX = 1_024

/** Only objects of such networks can be erased. */
export const DRILL_NETWORK = /^drill-[\da-f]{32}\//

export interface StoredObject {
  /** The binding of its class in wrangler.toml. */
  readonly binding: string
  readonly name: string
}

/** Returns the name under which `BACKED_UP` and `restore --only` know an object's kind. */
export function storeOf({ binding, name }: StoredObject): string {
  return binding === 'BOOKKEEPERS' ? parseBookkeeperName(name).service : binding
}

/** The Bookkeeper service that lists the objects that store something. */
export interface CatalogService {
  note(object: StoredObject, isDeleted: boolean): void
  /** Returns the next objects of a network, or of all. The list is complete when no object is returned. */
  list(network: string | undefined, after: StoredObject | undefined): StoredObject[]
}

/** Values are JSON, as durable-objects/admin/recovery/values.ts writes them. */
export interface PageContent {
  /** The statements that create tables and indexes. Only in the first page, like the alarm. */
  readonly schema?: readonly string[]
  readonly alarmAtMs?: number | null
  readonly rows: readonly (readonly [table: string, ...values: unknown[]])[]
  /** Of the key-value storage. */
  readonly entries: readonly (readonly [key: string, value: unknown])[]
}

export interface Page {
  readonly content: PageContent
  /** The cursor of the next page. */
  readonly next: string | null
  /** Pages with the same version show the same moment. */
  readonly version: string
}

export interface PageWrite {
  /** The same for all pages of one restore. */
  readonly restore: string
  readonly number: number
  readonly isLast: boolean
  /** False: an object that has data keeps it. */
  readonly mayReplace: boolean
  readonly bytes: Uint8Array
}

/** The questions of the Worker to an object. A call that replaces its storage restarts it, and so fails. */
export type RecoveryRequest =
  | { readonly kind: 'read'; readonly cursor: string | undefined }
  | ({ readonly kind: 'write' } & PageWrite)
  /** Stores the id of a restore. A rewind has worked if it is gone afterwards. */
  | { readonly kind: 'mark'; readonly restore: string }
  | { readonly kind: 'rewind'; readonly toMs: number }
  | { readonly kind: 'erase' }
  /** Answers with the id of the last restore, or with 'empty'. */
  | { readonly kind: 'confirm' }

export const OUTCOMES = ['staged', 'restored', 'kept'] as const
export type Outcome = (typeof OUTCOMES)[number]

export function isEmptyPage({ rows, entries }: PageContent): boolean {
  return rows.length + entries.length === 0
}
