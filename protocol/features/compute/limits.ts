// The limits and timeouts of the compute feature. With it, the peers of a room average vectors
// (`compute.average`), and run each other's tasks (`compute.map`).

import { MIB } from '../../core/base/units.ts'

/**
 * Maximum size of a vector, task input or result. The limit is needed because a peer holds several
 * copies in memory. Passing larger data fails with `too-large`.
 */
export const DATA_BYTES_MAX = 64 * MIB
/** Maximum number of peers that can compute together in one room. Further peers are ignored. */
export const PEERS_MAX = 256

// ---- averaging ----------------------------------------------------------------------------------

/**
 * Maximum magnitude of a vector element. Larger values could overflow a float32 when summed.
 * `average` rejects them with `diverged`, and `save` with a RangeError.
 */
export const VALUE_MAX = 1e30
/**
 * A base lists this many of the rounds that led to it. A peer that has missed more cannot find its
 * last round among them, and so reports that its model was replaced.
 */
export const HISTORY_ROUNDS_MAX = 1_024
/** How long a call waits for the other peers by default, as they may have stopped averaging. */
export const WAIT_MS_DEFAULT = 10_000
/** A day is longer than any step of training, and fits a timer. More causes a RangeError. */
export const WAIT_MS_MAX = 24 * 3_600_000
/** A peer reports its number of examples in four bytes. A larger one causes a RangeError. */
export const EXAMPLES_MAX = 0xffff_ffff
/**
 * Usually every peer sends to every other. If some pairs have only a slow, relayed link, up to this
 * many peers can pass their values around a ring instead. A ring takes 2(n - 1) steps, which makes
 * it too slow for larger groups.
 */
export const RING_PEERS_MAX = 8
/** Peers report the round trips of their links in two bytes, so longer ones are clamped to this. */
export const ROUND_TRIP_MS_MAX = 0xffff
/** How many rounds one call of `average` attempts before it fails with `peer-unreachable`. */
export const AVERAGE_ATTEMPTS_MAX = 4

// ---- tasks --------------------------------------------------------------------------------------

/** Maximum number of Web Workers or threads per client. Requesting more throws a RangeError. */
export const WORKERS_MAX = 64
/** Interval at which a peer sends heartbeats to the peers whose tasks it is running. */
export const HEARTBEAT_MS = 2_000
/**
 * A *job* is the batch of tasks of one call of `map`. It waits this long for a peer that can run
 * them, and then fails with `peer-unreachable`.
 */
export const JOB_IDLE_MS_MAX = 10_000
