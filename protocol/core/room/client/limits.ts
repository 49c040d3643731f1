// Limits of a client in a room: how long it waits to join, and for the proofs of a password.

/** Default timeout of `join`: two sockets that fail slowly, and a third. */
export const JOIN_WITHIN_MS = 30_000
/** The longest timeout that `join` and `connect` accept. Above: RangeError. */
export const TIMEOUT_MAX_MS = 600_000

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
