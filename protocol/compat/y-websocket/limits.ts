// The limits of a y-websocket room. docs/compat/y-websocket.md lists them for users.

import { KIB, MIB } from '../../core/base/units.ts'
import type { SocketLimits } from '../../core/edge/compat/limits.ts'
import { integer } from '../../core/edge/settings/setting-types.ts'

/**
 * The estimated memory of a document, in bytes (durable-objects/compat/y-websocket/weight.ts). A heavier document is compacted, and a heavier
 * update is refused. A document and an update together must stay far below the 128 MB that the objects of an isolate share.
 */
export const DOCUMENT_WEIGHT_MAX = 24 * MIB
/** A heavier result of compaction refuses the update. The gap to the limit above keeps compaction rare. */
export const SNAPSHOT_WEIGHT_MAX = 20 * MIB
/** Stored updates at which the document is compacted. */
export const UPDATES_MAX = 500
/** A row of SQLite holds 2 MB on the platform. A longer update takes several rows. */
export const UPDATE_ROW_BYTES_MAX = MIB
/** A change is merged into the last row while both fit this size. That costs one written row, and leaves none to delete. */
export const MERGED_ROW_BYTES_MAX = 4 * KIB
/** A room writes at most once in this time for each socket. An update after a pause is written at once, and later ones wait. */
export const WRITE_INTERVAL_MS = 200
/** Waiting updates are written early above this size, to bound their memory. */
export const WAITING_BYTES_MAX = MIB

export const IDLE_DAYS = integer(
  'an open edge deletes a [y-websocket](compat/y-websocket.md) document after this many days without a client. 0 keeps all',
  { default: 30, min: 0, max: 3_650 },
)
/** The first write creates a table, an expiry with its alarm, and an entry in the list of backups. Expiry deletes them. */
export const NEW_DOCUMENT_COST = { rows: 14, bytes: 24 * KIB } as const

/** A socket above one of these is closed. */
export const Y_WEBSOCKET_LIMITS: SocketLimits = {
  socketsMax: 200,
  // The longest update that can be light enough.
  frameLengthMax: 5 * MIB,
  // High, because each client sends back every awareness update that it receives.
  frames: { perSecond: 1_000, burst: 10_000 },
  // The burst lets a client upload and download a whole document.
  bytes: { perSecond: 4 * MIB, burst: 16 * MIB },
  dropsExcess: false,
  // Three clients can download the largest document at once.
  objectUnreadMax: 16 * MIB,
  // A client without awareness sends nothing while it reads.
  silenceMs: Number.POSITIVE_INFINITY,
}

/** A tab passes on the states of its browser's other tabs. Further states are ignored. */
export const AWARENESS_SOCKET_CLIENTS_MAX = 8
/** States stay in memory. A larger one is ignored. */
export const AWARENESS_STATE_BYTES_MAX = 16 * KIB
/** As in y-protocols. Clients renew their state after half of this time. */
export const AWARENESS_TIMEOUT_MS = 30_000
/** A client counts on from a forged clock, and its frames would be malformed at 2^53. A state with a larger clock is ignored. */
export const AWARENESS_CLOCK_MAX = 2 ** 32
