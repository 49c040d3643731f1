// Timeouts and backoff for a socket to the edge.

/**
 * A socket counts as dead if a ping is unanswered for this long. Pings are needed because a socket
 * does not close by itself when the device changes networks.
 */
export const PONG_TIMEOUT_MS = 4_000

/** Reconnects use exponential backoff with full jitter, between these bounds. */
export const RECONNECT_BASE_MS = 250
export const RECONNECT_MAX_MS = 15_000

/**
 * The delay before we reconnect from a page that seems to be navigating away. Such a page keeps
 * running for a while. Firefox closes its sockets when the navigation starts, and runs it until the
 * new page arrives. Chromium 156 runs its timers for tens of milliseconds after `pagehide`, before
 * it freezes the page in the back/forward cache.
 *
 * If that page rejoined its rooms, the others would see it leave twice. Worse, if it were unloaded
 * or frozen in the middle of connecting, it would look as if it had crashed, and stay listed for
 * the whole grace period. We do reconnect in the end, because a navigation can be cancelled.
 */
export const NAVIGATION_WAIT_MS = 5_000

/**
 * On a stalled network, a WebSocket upgrade request can reach the edge this long after we closed
 * the socket, because Linux keeps retransmitting the request.
 */
export const LATE_ATTEMPT_MS = 120_000
