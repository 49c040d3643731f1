// Timeouts and limits for joining a room and for verifying room passwords.

/**
 * The default timeout of `join`. It allows for two connection attempts that fail slowly, followed
 * by a successful one.
 */
export const JOIN_WITHIN_MS = 30_000
/** Maximum timeout that `join` and `connect` accept. A larger value throws a RangeError. */
export const TIMEOUT_MAX_MS = 600_000

// ---- room passwords -----------------------------------------------------------------------------

/**
 * How long a joining peer waits for the members' password proofs. After that, it ignores members
 * that have not responded, because they may have disconnected.
 */
export const PROOF_WAIT_MS = 10_000
/**
 * How long `join` waits for the remaining password proofs after the first valid one. Slower members
 * appear later through a `join` event.
 */
export const OTHER_PROOFS_WAIT_MS = 1_000
/** The bounds of the backoff for resending an unanswered challenge. */
export const CHALLENGE_RETRY_MS = 1_000
export const CHALLENGE_RETRY_MAX_MS = 60_000
/**
 * The minimum interval between the proofs that we send to one member, so that answering its
 * challenges cannot exhaust our rate limit. Further challenges are dropped.
 */
export const PROOF_INTERVAL_MS = 500
/**
 * Maximum number of bytes buffered from a member until its proof arrives. This is enough for a
 * handshake and the first broadcasts.
 */
export const UNPROVEN_BYTES_MAX = 65_536
