// The limits of a y-websocket room. docs/compat/y-websocket.md lists them for users.

import { MIB } from '../../core/base/units.ts'
import type { SocketLimits } from '../../core/edge/compat/limits.ts'
import { integer } from '../../core/edge/settings/setting-types.ts'

/**
 * The estimated memory of a document, in bytes (durable-objects/compat/y-websocket/weight.ts). A heavier document is compacted, and a heavier
 * update is refused. A document and an update together must stay far below the 128 MB that the objects of an isolate share.
 */
export const DOCUMENT_WEIGHT_MAX = 24 * MIB

export const IDLE_DAYS = integer(
  'Days without a client after which an open edge deletes a [y-websocket](compat/y-websocket.md) document. 0 keeps documents forever',
  { default: 30, min: 0, max: 3_650 },
)

/** A socket that exceeds any of these limits is closed. */
export const Y_WEBSOCKET_LIMITS: SocketLimits = {
  socketsMax: 200,
  // No longer update could stay within the weight limit.
  frameLengthMax: 5 * MIB,
  // This rate is high because each client echoes every awareness update that it receives.
  frames: { perSecond: 1_000, burst: 10_000 },
  // The burst lets a client upload and download a whole document.
  bytes: { perSecond: 4 * MIB, burst: 16 * MIB },
  dropsExcess: false,
  // Three clients can download the largest document at once.
  objectUnreadMax: 16 * MIB,
  // A client without awareness sends nothing while it reads.
  silenceMs: Number.POSITIVE_INFINITY,
}

/** How many awareness states one socket can own. A tab forwards the states of its browser's other tabs, so it may need several. */
export const AWARENESS_SOCKET_CLIENTS_MAX = 8
