// Limits that several parts of the mesh share: how far and for how long requests travel, what a node stores, and what it
// accepts from neighbours.

/**
 * Maximum number of hops that a request may travel. A mesh of 10,000 nodes needs five, and one of 100,000 needs six or seven
 * (test/sim/README.md).
 */
export const MESH_HOPS_MAX = 10
/**
 * Detours allowed in a normal lookup. A detour is a hop away from the key, or a second attempt after a neighbour failed to
 * answer. One is needed because the closest node is often new and holds nothing yet. Each additional detour doubles the cost
 * of a lookup that finds nothing.
 */
export const MESH_DETOURS = 1
/** Timeout for one lookup path, which allows for eight intercontinental round trips. */
export const MESH_PATH_MS = 3_000
/** A node stores a record that it forwards if fewer than this many of its neighbours are nearer to the key. */
export const MESH_NEAR = 8
/** Maximum number of lookups that the host may run at once. Starting another throws a RangeError. */
export const MESH_LOOKUPS_MAX = 64
/** Maximum number of providers stored per key and returned in one answer. Beyond this, a new provider evicts another. */
export const MESH_PROVIDERS_MAX = 16
/** Maximum number of nodes in one answer (Kademlia's k). */
export const MESH_NODES_MAX = 20
/** Number of closest neighbours that a node needs. With fewer, the nodes around a key would not know each other. */
export const MESH_NEAREST_WANTED = 4
