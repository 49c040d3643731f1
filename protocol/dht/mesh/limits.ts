// Limits of the mesh: how far and how long requests travel, what a node stores, and what it accepts from its neighbours.

import { KIB, MIB } from '../../core/base/units.ts'

/** Neighbours in one bucket: Kademlia's k. Above it: the quietest neighbour is pinged, and replaced if it does not answer. */
export const MESH_BUCKET_MAX = 20
/** Neighbours in total. Browsers have fewer links, so only server processes reach it. Above it: the host gets `spare` for the new link. */
export const MESH_NEIGHBOURS_MAX = 64
/** Links that a request travels. 10,000 nodes are five links apart, 100,000 six or seven (test/sim/README.md). Above it: the path ends. */
export const MESH_HOPS_MAX = 10
/**
 * Detours of a lookup. A detour is a step to a node farther from the key, or a second try after a neighbour was silent. Lookups need one
 * because the nearest node is often new, and still empty. Each further detour doubles the cost of a lookup that finds nothing.
 */
export const MESH_DETOURS = 1
/** Detours of a store. Each node on the way around the key keeps a copy. */
export const MESH_STORE_DETOURS = 4
/** Detours of a thorough lookup. While more than MESH_DETOURS are left, a node that gets an empty answer asks another neighbour as well. */
export const MESH_DETOURS_THOROUGH = 3
export const MESH_DETOURS_MAX = 8
/** Paths with which a lookup begins: Kademlia's alpha, and one more. */
export const MESH_PATHS = 4
/**
 * Paths of one lookup in total. If a fifth of the nodes is malicious, two of three paths over five links fail, and paths that meet are
 * refused. A client has 20 links.
 */
export const MESH_PATHS_MAX = 20
/** Paths that may be added for each path that found nothing. So a missing record does not take sixteen paths one after another. */
export const MESH_PATHS_AFTER_NOTHING = 2
/** Paths with which a store begins. Each starts at another neighbour, and leaves its own chain of copies. */
export const MESH_STORE_PATHS = 4
/** Copies that one path can count for: one at its end, and one for each detour. Malicious nodes claim any number. */
export const MESH_COPIES_OF_PATH = 5
/** Copies that a store needs: Kademlia's k. At this number, no further path begins. */
export const MESH_COPIES = 20
/** Copies subtracted each time that a lookup does not find the stored record. Then two more paths store it. */
export const MESH_COPIES_DOUBTED = 10
/** Paths with a result after which a lookup of a versioned record ends early. Two paths may both have missed the latest version. */
export const MESH_QUORUM = 3
export const MESH_LOOKUP_MS = 10_000
/** Timeout of one path: eight hops there and back between continents. */
export const MESH_PATH_MS = 3_000
/** Each node gives the next one this much less time than it has, so that its own answer still arrives. */
export const MESH_HOP_MS = 250
/** A request with less time left is not forwarded, because no answer could come back. */
export const MESH_HOP_MS_MIN = 50
/**
 * A request without an answer for this time, multiplied by its hops left, is sent another way too. So the nodes farthest along the path
 * retry first, and the nodes before them wait for the result.
 */
export const MESH_SILENCE_MS = 150
/**
 * How long the paths of a lookup may be silent before another one starts: minimum, maximum, and the multiple of a neighbour's round trip
 * that applies until the first path is measured.
 */
export const MESH_PATIENCE_MS_MIN = 400
export const MESH_PATIENCE_MS_MAX = 3_000
export const MESH_PATIENCE_ROUND_TRIPS = 6
/** Neighbours that a node tries for one request, including those that refuse at once. */
export const MESH_TRIES_MAX = 4
/** Timeout of a ping. After it, the neighbour is asked only if there is no other, until it sends a message. */
export const MESH_PONG_MS = 3_000
/** A node stores a record that it forwards if fewer than this many of its neighbours are nearer to the key. */
export const MESH_NEAR = 8
/** Requests from one neighbour: per second, and at once. One lookup brings one or two to each node. Above it: refused as busy. */
export const MESH_ASKS_PER_SECOND = 20
export const MESH_ASKS_BURST = 200
/** Messages from one neighbour, including answers and pings. Above it: dropped unread. */
export const MESH_MESSAGES_PER_SECOND = 100
export const MESH_MESSAGES_BURST = 1_000
/** Bytes from one neighbour. The burst has room for records of 64 KiB. Above it: dropped unread. */
export const MESH_BYTES_PER_SECOND = 128 * KIB
export const MESH_BYTES_BURST = 2 * MIB
/** Forwarded requests that wait for an answer: 100 bytes each, and the record of a store. Above it: refused as busy. */
export const MESH_CARRIED_MAX = 512
/** The same, for requests from one neighbour. */
export const MESH_CARRIED_OF_NEIGHBOUR_MAX = 64
/** Simultaneous lookups of the host. Above it: RangeError. */
export const MESH_LOOKUPS_MAX = 64
/** Lookups that a node remembers, to forward each only once. Above it: the oldest is forgotten, and may be forwarded again. */
export const MESH_SEEN_MAX = 1_024
/** Simultaneous verifications for neighbours. One takes 2 ms. Above it: stores are refused as busy, records in answers are ignored. */
export const MESH_VERIFYING_MAX = 32
/** Records that a node stores for others, and their bytes: what a browser tab can spare. Above either: the farthest are deleted. */
export const MESH_HELD_RECORDS_MAX = 1_024
export const MESH_HELD_BYTES_MAX = 8 * MIB
/** Providers of one key, and the most in one answer. Above it: a new one replaces another. */
export const MESH_PROVIDERS_MAX = 16
/** Size of one record: a value of 64 KiB, its header, and the signature of a name. Above it: malformed. */
export const MESH_RECORD_BYTES_MAX = 64 * KIB + 8 * KIB
/** Nodes in one answer: Kademlia's k. */
export const MESH_NODES_MAX = 20
/**
 * Our own records are stored again after this time, plus or minus a quarter. Of 20 nodes, 15 are still online then (Weibull, 24 min on
 * average).
 */
export const MESH_REPUBLISH_MS = 600_000
/** Own records that are republished. Above it: RangeError. */
export const MESH_PUBLISHED_MAX = 256
/** Own records that are republished at the same time. Above it: they wait, so that a node has capacity for other work. */
export const MESH_PUBLISHING_MAX = 4
/** How often the host gets the list of empty buckets. To fill one, the host has to visit a room. */
export const MESH_REFRESH_MS = 30_000
/** Nearest neighbours that a node needs. With fewer, the nodes around a key do not know each other. */
export const MESH_NEAREST_WANTED = 4
/** Keys of one announcement that are published in the mesh. Each takes five kilobytes of signature to twenty nodes. */
export const MESH_PROVIDED_MAX = 16
/**
 * How long an announcement waits for our node id. The proof of work takes a second once a week, or ten seconds on a slow device. After this
 * time, the announcement is made without a node id.
 */
export const MESH_PLACE_WAITS_MS = 10_000
