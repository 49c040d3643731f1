// Limits of a socket to the edge that is kept open: when it counts as dead, and when the client reconnects.

/** An attempt ends if the edge has not accepted the socket by then. Twice a slow mobile handshake. */
export const JOIN_TIMEOUT_MS = 10_000
/** The client pings early if the edge has said nothing for this long after a message. So a sender soon notices a dead edge. */
export const UNANSWERED_MS = 1_000
/** A socket is dead if a ping is unanswered for this long. A changed network closes no socket by itself. */
export const PONG_TIMEOUT_MS = 4_000
/** The same after the network changed, or after a direct path fell silent. A slow mobile round trip. */
export const PONG_SUSPECT_MS = 1_200
/** Reconnecting: a random time between zero and the base, which doubles with each attempt up to the maximum. */
export const RECONNECT_BASE_MS = 250
export const RECONNECT_MAX_MS = 15_000
/** The maximum during the grace period. With longer waits, a client would often be dropped although its network had come back in time. */
export const RECONNECT_EAGER_MAX_MS = 4_000
/** The doubling ends after the socket lived this long. So an edge that accepts and drops sockets is not flooded. */
export const STEADY_MS = 5_000
/** The edge may choose a ping period between these. */
export const KEEP_ALIVE_MIN_MS = 100
export const KEEP_ALIVE_MAX_MS = 60_000
/** A stalled network can deliver an upgrade this long after we closed its socket. Linux repeats such data for about as long. */
export const LATE_ATTEMPT_MS = 120_000
