// Limits of discovery: how many nodes share a room, and how long they wait for each other.

/** Residents of one neighbourhood, including this node. Above it: it is split. The halves then have 64, as in the simulation. */
export const DISCOVERY_RESIDENTS_MAX = 128
/** Residents that stay in a room after its split, and direct newcomers to the smaller ones. With eight, they seldom all leave at once. */
export const DISCOVERY_KEEPERS = 8
/** Other residents that a neighbourhood needs. A node with fewer for DISCOVERY_LONELY_MS returns to the next larger neighbourhood. */
export const DISCOVERY_OTHERS_MIN = 4
export const DISCOVERY_LONELY_MS = 120_000
/** After its return, the node stays in the larger neighbourhood for this long, even if that is split. Other lonely nodes come there too. */
export const DISCOVERY_RETURNED_MS = 600_000
/** Length of a neighbourhood's bits. With 64 nodes in each, this is enough for four million. Above it: rooms are not split. */
export const DISCOVERY_BITS_MAX = 16
/** When a neighbourhood room splits, its members leave at random moments within this time. So their joins do not come at once. */
export const DISCOVERY_SPREAD_MS = 10_000
/** Links to the nearest residents. With fewer, the nodes around a key do not know each other. */
export const DISCOVERY_NEAREST = 4
/** How long residents wait for a newcomer to connect before they do it. So both sides seldom make an offer at the same time. */
export const DISCOVERY_NEWCOMER_MS = 3_000
/** How long a peer may take to greet on a new link. After that, the link is of no use. */
export const DISCOVERY_GREETING_MS = 5_000
/** Members of one room that a node considers, residents and visitors. Above it: the others are ignored. */
export const DISCOVERY_MEMBERS_MAX = 256
/** A node that cannot join its neighbourhood, or was removed from it, tries again after this time. */
export const DISCOVERY_RETRY_MS = 30_000
/** Timeout for joining a room. After it, the join has failed, as if there were no edge. */
export const DISCOVERY_ENTER_MS = 15_000
/** How often the machine checks its state: while something is in progress, and otherwise. */
export const DISCOVERY_BUSY_MS = 1_000
export const DISCOVERY_IDLE_MS = 15_000
