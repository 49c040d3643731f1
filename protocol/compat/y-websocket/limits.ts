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
  'an open edge deletes a [y-websocket](compat/y-websocket.md) document after this many days without a client. 0 keeps all',
  { default: 30, min: 0, max: 3_650 },
)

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
