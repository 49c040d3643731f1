// The two durations that docs/guarantees.md promises to applications. Other timeouts are derived from them.

/** Default timeout for calls without a `timeoutMs`. After it, the call rejects with `timeout`, and its outcome is unknown. */
export const DEFAULT_TIMEOUT_MS = 30_000

/** How long an unreachable peer stays in a room, marked as reconnecting. */
export const RECONNECT_GRACE_MS = 30_000
