// The sizes and delays with which the nodes of the mesh find each other in rooms.

/**
 * A neighbourhood splits when it has more residents than this, counting this node. Each of the two
 * new rooms then has about 64 residents.
 */
export const DISCOVERY_RESIDENTS_MAX = 128
/**
 * Number of residents that stay behind in a split room to direct joining nodes to its two child
 * rooms. It is unlikely that all eight leave at the same time.
 */
export const DISCOVERY_MARKERS = 8
/**
 * If a node's neighbourhood has fewer than this many other residents for DISCOVERY_LONELY_MS, the
 * node moves back to the parent neighbourhood.
 */
export const DISCOVERY_OTHERS_MIN = 4
export const DISCOVERY_LONELY_MS = 120_000
/**
 * A node that has moved back to the parent neighbourhood stays there for this long, even though
 * that room has split. This gives other isolated nodes time to find it.
 */
export const DISCOVERY_PARENT_STAY_MS = 600_000
/**
 * Maximum length of a neighbourhood prefix, beyond which rooms no longer split. With 64 nodes per
 * room, prefixes of this length are enough for four million nodes.
 */
export const DISCOVERY_BITS_MAX = 16
/**
 * When a room splits, its members move at random times within this period, so that they do not all
 * join the new rooms at once.
 */
export const DISCOVERY_SPREAD_MS = 10_000
/**
 * Number of nearest residents that a node connects to. With fewer links, the nodes around a key
 * would not be connected to each other.
 */
export const DISCOVERY_NEAREST = 4
/**
 * A node that cannot join its neighbourhood, or was removed from it, tries again after this time.
 */
export const DISCOVERY_RETRY_MS = 30_000
/**
 * Minimum pause before we retry a peer that we failed to connect to. The connection pool has a
 * longer backoff, but it does not apply if the host cannot find the peer at all, such as when the
 * peer has left the room and we have not been told yet.
 */
export const FAILURE_PAUSE_MS = 1_000
/**
 * Wake-up intervals. The shorter one applies during a bucket search or a split, and just after a
 * member has joined.
 */
export const DISCOVERY_BUSY_WAKE_MS = 1_000
export const DISCOVERY_IDLE_WAKE_MS = 15_000
