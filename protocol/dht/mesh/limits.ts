// Limits that several parts of the mesh share: how far and for how long requests travel, what a
// node stores, and what it accepts from neighbours.

/**
 * Maximum number of hops that a request may travel. Requests need five hops in a mesh of 10,000
 * nodes, and six or seven in a mesh of 100,000 (test/sim/README.md).
 */
export const MESH_HOPS_MAX = 10
/**
 * Number of detours allowed in a normal lookup. A detour is a hop away from the key, or a second
 * attempt after a neighbour failed to answer. At least one detour is needed, because the node
 * closest to the key has often just joined and holds no records yet. Each additional detour doubles
 * the cost of a lookup that finds nothing.
 */
export const MESH_DETOURS = 1
/** Timeout for one lookup path. It is long enough for eight intercontinental round trips. */
export const MESH_PATH_MS = 3_000
/**
 * When a node forwards a record, it also stores a copy if fewer than this many of its neighbours
 * are nearer to the key than it is.
 */
export const MESH_NEAR = 8
/**
 * Maximum number of lookups that the host may run at once. Starting another throws a RangeError.
 */
export const MESH_LOOKUPS_MAX = 64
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
