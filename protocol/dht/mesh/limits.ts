// The limits of the mesh: how far and for how long requests travel, what a node stores, and what it
// accepts from neighbours.

// ---- the length of a path

/**
 * Maximum number of hops that a request may travel. Requests need five hops in a mesh of 10,000
 * nodes, and six or seven in a mesh of 100,000 (test/sim/README.md).
 */
export const MESH_HOPS_MAX = 10
/** Timeout for one lookup path. It is long enough for eight intercontinental round trips. */
export const MESH_PATH_TIMEOUT_MS = 3_000
/**
 * Number of detours that a path of a normal search may take. A detour is a hop to a node that is no
 * nearer to the key, or a second attempt after a neighbour failed to answer. At least one is
 * needed, because the node closest to the key has often just joined and holds no records yet. Each
 * additional detour doubles the cost of a search that finds nothing.
 */
export const MESH_DETOURS = 1
/**
 * Number of detours in a thorough search. Nodes spend the ones beyond `MESH_DETOURS` on asking
 * another neighbour when the first claims to have found nothing.
 */
export const MESH_DETOURS_THOROUGH = 3
/** Number of detours in a write. It spends them on reaching more nodes around the key. */
export const MESH_STORE_DETOURS = 4

// ---- lookups that this node starts

/**
 * Maximum number of concurrent lookups, not counting republishing. One more throws a RangeError.
 */
export const MESH_LOOKUPS_MAX = 64
/**
 * Maximum number of records that are republished at the same time, so that the node has capacity
 * left for other work.
 */
export const MESH_REPUBLISHING_MAX = 4
/** Number of parallel paths that a lookup starts with. This is one more than Kademlia's alpha. */
export const MESH_PATHS = 4
/**
 * Maximum number of paths per lookup, which is one for each of a node's links. A lookup may need
 * all of them: if 20% of the nodes are malicious, two thirds of all five-hop paths fail. Paths also
 * fail when they reach a node that has already forwarded the same lookup.
 */
export const MESH_PATHS_MAX = 20
/**
 * Number of parallel paths that a write starts with. Each begins at a different neighbour and
 * leaves its own chain of copies.
 */
export const MESH_STORE_PATHS = 4
/**
 * A write adds up the copies that its paths report, and stops when it has enough. Malicious nodes
 * can report any number, so a path counts for at most one copy at its end and one per detour.
 */
export const MESH_PATH_COPIES_MAX = 1 + MESH_STORE_DETOURS

// ---- what a node stores and knows

/**
 * When a node forwards a record, it also stores a copy if fewer than this many of its neighbours
 * are nearer to the key than it is.
 */
export const MESH_STORING_NODES = 8
/**
 * Maximum number of providers stored per key and returned in one answer. When the list is full,
 * adding a provider evicts an existing one.
 */
export const MESH_PROVIDERS_MAX = 16
/** Maximum number of nodes in one answer (Kademlia's k). */
export const MESH_NODES_MAX = 20
/**
 * Number of nearby neighbours that a node needs. With fewer, the nodes around a key would not know
 * each other.
 */
export const MESH_NEAREST_WANTED = 4

// ---- forwarding requests

/**
 * Each node subtracts this margin from the timeout that it passes on, to leave time for its own
 * answer to travel back.
 */
export const MESH_HOP_MARGIN_MS = 250
/**
 * A request that has less than this time left is not forwarded, because no answer could come back
 * in time.
 */
export const MESH_TIME_LEFT_MIN_MS = 50
/**
 * If a neighbour does not answer, a node waits for this time multiplied by the request's remaining
 * hops, and then tries a second neighbour. As a result, nodes near the end of the path retry first,
 * while earlier nodes are still waiting.
 */
export const MESH_SILENCE_MS = 150
/**
 * Maximum number of neighbours that a node tries for one request, including those that refuse at
 * once.
 */
export const MESH_TRIES_MAX = 4
/** Number of lookup ids that a node remembers, so that it forwards each lookup only once. */
export const MESH_LOOKUP_IDS_MAX = 1_024
/**
 * Maximum number of records that a node verifies for its neighbours at the same time. A
 * verification takes about 2 ms. Beyond this, requests that would need one are refused
 * as `busy`.
 */
export const MESH_VERIFYING_MAX = 32
