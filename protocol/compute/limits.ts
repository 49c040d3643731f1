// The limits and timeouts of compute.

import { MIB } from '../core/base/units.ts'

/**
 * The largest vector, input or result, of which a peer holds several copies in memory. A larger one fails
 * with `too-large`.
 */
export const DATA_BYTES_MAX = 64 * MIB
/** The most peers of one room that compute together, which is a grid of 16 by 16. Further peers are ignored. */
export const PEERS_MAX = 256

/**
 * Larger values could overflow a float32 when summed. They cause a RangeError locally, and are dropped if a
 * peer sends them.
 */
export const VALUE_MAX = 1e30
/**
 * A group closes at most this long after its first peer is ready, because the others may have stopped
 * averaging.
 */
export const GATHER_MS_MAX = 10_000
/** A ring has 2(n - 1) steps. Above this size their latency costs more than relays do. */
export const RING_PEERS_MAX = 8
/** How many rounds one call attempts before it fails with `peer-unreachable`. */
export const ATTEMPTS_MAX = 4

/** The most workers per page. Asking for more throws a RangeError. */
export const WORKERS_MAX = 64
/** A peer that is working on a page's tasks sends that page a heartbeat this often. */
export const HEARTBEAT_MS = 2_000
/** How long a job waits for a peer that can run its tasks before it fails with `peer-unreachable`. */
export const STUCK_MS = 10_000
