// The limits and timeouts of the compute feature, with which the peers of a room average vectors
// and run each other's tasks. The *coordinator* is the peer that forms the group for a round of
// averaging.

import { MIB } from '../core/base/units.ts'

/**
 * Maximum size of a vector, task input or result. The limit is needed because a peer holds several
 * copies in memory. Passing larger data fails with `too-large`.
 */
export const DATA_BYTES_MAX = 64 * MIB
/**
 * Maximum number of peers that can compute together in one room. That many peers form a 16 by 16
 * grid. Further peers are ignored.
 */
export const PEERS_MAX = 256

/**
 * Maximum magnitude of a vector element. Larger values could overflow a float32 when summed. They
 * cause a RangeError locally, and are dropped if a peer sends them.
 */
export const VALUE_MAX = 1e30
/**
 * Maximum time that a coordinator waits for more peers after the first one is ready. The limit is
 * needed because the other peers may have stopped averaging.
 */
export const GATHER_MS_MAX = 10_000
/**
 * Maximum number of peers in a ring. A ring takes 2(n - 1) steps, so in larger groups its latency
 * outweighs the benefit of avoiding relays.
 */
export const RING_PEERS_MAX = 8
/** The longest round trip that fits into the two bytes of a `ready` frame. */
export const ROUND_TRIP_MS_MAX = 0xffff
/** How many rounds one call attempts before it fails with `peer-unreachable`. */
export const ATTEMPTS_MAX = 4

/** Maximum number of workers per page. Requesting more throws a RangeError. */
export const WORKERS_MAX = 64
/** Interval at which a peer sends heartbeats to the peers whose tasks it is running. */
export const HEARTBEAT_MS = 2_000
/**
 * How long a job waits for a peer that can run its tasks before it fails with `peer-unreachable`.
 */
export const JOB_IDLE_MS_MAX = 10_000
