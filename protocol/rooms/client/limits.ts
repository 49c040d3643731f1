// Timeouts and limits for joining a room.

/**
 * How long a feature waits to enter a room by default. It allows for two connection attempts that
 * fail slowly, followed by a successful one.
 */
export const JOIN_WITHIN_MS = 30_000
/** Maximum `timeoutMs` of a client or a room. A larger value throws a RangeError. */
export const TIMEOUT_MAX_MS = 600_000
