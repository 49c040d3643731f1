// Limits of backups, and the classes that they leave out.

import { MIB } from '../core/units.ts'

/** The bindings of classes that store only the state of open sockets, or of the deployment's operation. All others are backed up. */
export const NOT_BACKED_UP: readonly string[] = [
  'BACKUP_CATALOGS',
  'CONNECTION_COUNTERS',
  'BOOKKEEPERS',
  'HOP_DIRECTORIES',
  'PEERJS_SHARDS',
  'ROOMS',
  'TOPIC_REGISTRIES',
  'TOPIC_RELAYS',
  'TRACKERS',
  'TUNNEL_INBOXES',
  'Y_WEBRTC_HUBS',
]

export const CATALOGS = 16
/** Objects in one answer of a catalog. */
export const CATALOG_PAGE_MAX = 1_000
/** Cloudflare can restore an object to any time of this period. So a catalog keeps deleted objects that long. */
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
