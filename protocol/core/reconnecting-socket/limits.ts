// Limits of a socket to the edge that is kept open: when it counts as dead, and when the client reconnects.

/** A socket is dead if a ping is unanswered for this long. A changed network closes no socket by itself. */
export const PONG_TIMEOUT_MS = 4_000
/** Reconnecting: a random time between zero and the base, which doubles with each attempt up to the maximum. */
export const RECONNECT_BASE_MS = 250
export const RECONNECT_MAX_MS = 15_000
/** A stalled network can deliver an upgrade this long after we closed its socket. Linux repeats such data for about as long. */
export const LATE_ATTEMPT_MS = 120_000
