// The format and limits of backups, and the requests with which the Worker backs up and restores a
// Durable Object.

import { MIB } from '../../../core/base/units.ts'

/** A page ends with the row that takes its JSON over this many characters. */
export const PAGE_TARGET_CHARACTERS = 4 * MIB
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

/** The values are encoded as JSON by durable-objects/features/admin/recovery/values.ts. */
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
  readonly operationId: string
  /** The page's position in the backup, starting at 0. */
  readonly number: number
  readonly isLast: boolean
  /** If false, an object that already has data is left unchanged. */
  readonly mayReplace: boolean
  readonly bytes: Uint8Array
}

/**
 * The requests that the Worker sends to an object. A request that replaces the storage restarts the
 * object, so the call itself fails. The Worker then sends `readState` to see whether it worked.
 */
export type RecoveryRequest =
  | { readonly kind: 'read'; readonly cursor: string | undefined }
  | ({ readonly kind: 'write' } & PageWrite)
  /**
   * Stores the id of a rewind before it begins. If the id is gone afterwards, the rewind worked.
   */
  | { readonly kind: 'mark'; readonly operationId: string }
  /** Returns the storage to this time. */
  | { readonly kind: 'rewind'; readonly toMs: number }
  /** Deletes all data. */
  | { readonly kind: 'erase' }
  /** Asks the restarted object what it now stores. */
  | { readonly kind: 'readState' }

export interface StorageState {
  /** The id of the last restore or `mark`, if there is one. */
  readonly lastOperationId: string | undefined
  readonly isEmpty: boolean
}

/** What an object answers to each kind of request, unless it restarts first. */
export interface RecoveryAnswers {
  /** A `Page` as JSON. */
  readonly read: string
  readonly write: PageOutcome
  readonly mark: undefined
  readonly rewind: undefined
  readonly erase: undefined
  readonly readState: StorageState
}

/**
 * The results of writing a page. An object holds each page back (`staged`) until the last one
 * arrives, and then replaces its storage (`restored`). The result is `skipped` if the object has
 * data that must not be replaced. The Worker reports `restored` after the restart, and the object
 * itself does if the last page is repeated.
 */
export const OUTCOMES = ['staged', 'restored', 'skipped'] as const
export type PageOutcome = (typeof OUTCOMES)[number]

export function isEmptyPage({ rows, entries }: PageContent): boolean {
  return rows.length + entries.length === 0
}
