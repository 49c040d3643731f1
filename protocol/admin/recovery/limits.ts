// Limits of backups, and what they contain.

import { MIB } from '../../core/base/units.ts'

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
