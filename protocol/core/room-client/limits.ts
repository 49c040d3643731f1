// Limits of a client in a room: how long it waits for members, and what it keeps meanwhile.

/** Default timeout of `join`: two sockets that fail slowly, and a third. */
export const JOIN_WITHIN_MS = 30_000
/** The longest timeout that `join` and `connect` accept. Above: RangeError. */
export const TIMEOUT_MAX_MS = 600_000
/** The longest wait that a refusal can ask for. */
export const RETRY_AFTER_MAX_MS = 60_000
/**
 * After a reconnect, members that are missing in the new roster may still be reconnecting. They count as gone after this time. It is longer
 * than the longest wait between two attempts (15 s).
 */
export const ROSTER_GRACE_MS = 20_000
/** After a reconnect, waiting broadcasts are sent when all members are back, or after this time. */
export const BROADCAST_HOLD_MS = 3_000
/** After this time without a socket, the room has removed us, and we remove its members. */
export const ABSENCE_MS = 45_000
/** Broadcasts kept while reconnecting. Beyond it: `broadcast` throws `queue-full`. */
export const BROADCAST_QUEUE_MAX = 256

// ---- room passwords -------------------------------------------------------------------------------

/** A newcomer waits this long for a proof of its password. Then it ignores silent members, which may have vanished. */
export const PROOF_WAIT_MS = 10_000
/** After the first right proof, `join` waits this long for the others. Slower members cause a `join` event. */
export const OTHER_PROOFS_WAIT_MS = 1_000
/** A challenge without an answer is repeated after this time, which doubles up to the maximum. */
export const CHALLENGE_RETRY_MS = 1_000
export const CHALLENGE_RETRY_MAX_MS = 60_000
/** A member gets one proof in this time, so that it cannot use up our send rate. More challenges are dropped. */
export const PROOF_INTERVAL_MS = 500
/** Bytes of a member that wait for its proof: a handshake and first broadcasts. More are dropped. */
export const UNPROVEN_BYTES_MAX = 65_536
