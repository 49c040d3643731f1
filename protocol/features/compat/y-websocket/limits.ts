// The limits of a y-websocket room. docs/compat/y-websocket.md lists them for users.

import { MIB } from '../../../core/base/units.ts'
import type { SocketLimits } from '../../../core/edge/compat/limits.ts'

/**
 * Maximum estimated memory use of a document, in bytes
 * (durable-objects/features/compat/y-websocket/weight.ts). A document above this limit is
 * compacted, and an update above it is refused. A document and an update together must stay far
 * below the 128 MB that the objects of an isolate share.
 */
export const DOCUMENT_WEIGHT_MAX = 24 * MIB

/** Days without a client after which an open edge deletes a document. */
export const IDLE_DAYS = 30

/** A socket that exceeds any of these limits is closed. */
export const Y_WEBSOCKET_LIMITS: SocketLimits = {
  socketsMax: 200,
  // A longer update would always take more memory than `DOCUMENT_WEIGHT_MAX`.
  frameLengthMax: 5 * MIB,
  // This rate is high because each client echoes every awareness update that it receives.
  frames: { perSecond: 1_000, burst: 10_000 },
  // The burst lets a client upload and download a whole document.
  bytes: { perSecond: 4 * MIB, burst: 16 * MIB },
  dropsExcess: false,
  // This is enough for three clients to download a document of the maximum size at once.
  objectUnreadMax: 16 * MIB,
  // There is no idle timeout, because a client without awareness sends nothing while it only reads.
  silenceMs: Number.POSITIVE_INFINITY,
}

/**
 * Maximum number of awareness states per socket. One socket may carry several states, because a tab
 * also forwards those of the browser's other tabs.
 */
export const AWARENESS_SOCKET_CLIENTS_MAX = 8
