// Timeouts and backoff for a socket to the edge.

/**
 * A socket counts as dead if a ping is unanswered for this long. Pings are needed because a socket does not close by itself when the device
 * changes networks.
 */
export const PONG_TIMEOUT_MS = 4_000
/** Reconnects use exponential backoff with full jitter, between these bounds. */
export const RECONNECT_BASE_MS = 250
export const RECONNECT_MAX_MS = 15_000
/**
 * On a stalled network, a WebSocket upgrade request can reach the edge this long after we closed the socket, because Linux keeps
 * retransmitting the request.
 */
export const LATE_ATTEMPT_MS = 120_000
