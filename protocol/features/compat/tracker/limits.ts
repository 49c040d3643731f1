// The limits of the WebTorrent tracker.

import { SIGNALING_LIMITS, type SocketLimits } from '../../../core/edge/compat/limits.ts'
import { integer } from '../../../core/edge/settings/setting-types.ts'

/**
 * The idle timeout is long because tracker clients send no pings, and passive Trystero clients
 * announce only every two minutes.
 */
export const TRACKER_LIMITS: SocketLimits = { ...SIGNALING_LIMITS, silenceMs: 300_000 }

/** The default is a single object, because an announce then needs no calls between objects. */
export const TRACKER_SHARDS = integer(
  'Number of [tracker](compat/tracker.md) objects per network. Each holds up to 5,000 sockets',
  { default: 1, min: 1, max: 64 },
)

/**
 * Maximum number of swarms per socket, chosen so that they fit into the socket's attachment. This
 * limit also caps the swarms in one scrape.
 */
export const TRACKER_SWARMS_MAX = 64

/**
 * Trystero sends only one offer per announce. A new member therefore has a warm-up period, during
 * which the tracker gives it the shortest announce interval that Trystero accepts.
 */
export const TRACKER_WARM_UP = { announces: 30, intervalSeconds: 10 } as const
