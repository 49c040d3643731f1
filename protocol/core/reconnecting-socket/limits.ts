// Timeouts and backoff for a socket to the edge.

/** A socket counts as dead if a ping is unanswered for this long. A change of network does not close sockets by itself. */
export const PONG_TIMEOUT_MS = 4_000
/** Reconnects use exponential backoff with full jitter, between these bounds. */
export const RECONNECT_BASE_MS = 250
export const RECONNECT_MAX_MS = 15_000
/** A stalled network can deliver an upgrade request this long after we closed its socket, since Linux retransmits for about as long. */
export const LATE_ATTEMPT_MS = 120_000
