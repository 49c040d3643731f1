// Constants of the connection pool, overlays and bandwidth shaping that several files share.
// settings.ts has the configurable values.

/** Timeout for a neighbour's reply, and for the roster of a group that we have just joined. */
export const ANSWER_WAIT_MS = 5_000
/** Timeout for the reply to a `graft` message, which first needs an exchange of keys. */
export const GRAFT_WAIT_MS = 15_000
/** Maximum number of peers in an `introduce` message. A longer list is malformed. */
export const INTRODUCTIONS_MAX = 12
/**
 * Bulk streams keep yielding for this long after an unreliable message, because such messages
 * suggest a game or a call. A peer's report of its own live traffic expires after the same time.
 */
export const LIVE_MS = 5_000
/**
 * Maximum number of links that are being opened at the same time. Creating a WebRTC offer blocks
 * the page's main thread for about 10 ms.
 */
export const CONNECTING_MAX = 4
/** The initial delay before a failed peer is tried again. */
export const RETRY_MS = 15_000
/** Maximum number of forwarders that a browser accepts as neighbours, unless it is a supernode. */
export const DEGREE_MAX = 12
/** A neighbour with this round-trip time or more gets a latency score of zero. */
export const SCORE_ROUND_TRIP_MS = 400
/** A link counts as slow below this rate. */
export const SLOW_KBPS = 1_000
/** The part of `forwardKbps` that one receiver may use, so that it cannot crowd out the others. */
export const PEER_FORWARD_FRACTION = 0.5
