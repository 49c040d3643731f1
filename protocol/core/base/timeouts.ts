// The durations that docs/guarantees.md promises to applications. Several other timeouts are
// derived from them.

/**
 * Default timeout for calls without a `timeoutMs`. When the timeout expires, the call rejects with
 * `timeout`, although the operation may still have taken effect.
 */
export const DEFAULT_TIMEOUT_MS = 30_000

/** How long an unreachable peer stays in a room, marked as reconnecting. */
export const RECONNECT_GRACE_MS = 30_000

/**
 * How long `close()` waits for our last messages to be delivered. This allows for an exchange of
 * keys over a slow relay.
 */
export const CLOSE_TIMEOUT_MS = 1_000
