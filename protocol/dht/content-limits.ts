// Limits of content in the DHT: its blocks and trees, the content that a client stores, and downloads from peers.

import { KIB, MIB } from '../core/base/units.ts'

/**
 * Content is split into blocks of this size. IPFS tools do the same by default, so the same content has the same CID. Blocks are verified
 * whole, so small blocks limit the traffic that a false one wastes.
 */
export const BLOCK_CHUNK_BYTES = 256 * KIB
/** Links per node in the trees that this client builds, as in IPFS tools by default. Such a node has 9 KB. */
export const NODE_LINKS = 174
/** Links per node in the trees that this client reads. The widest layout in use has 1,024. Above: `unsupported`. */
export const NODE_LINKS_MAX = 1_024
/** The largest block that a peer may send: the largest chunk size in use. Above: a drop (`too-large`), and the peer is not asked again. */
export const BLOCK_BYTES_MAX = MIB
/**
 * Levels of a tree. Three levels of our own trees hold 7 GiB. Other tools build narrower and deeper ones. Above:
 * `unsupported`.
 */
export const TREE_DEPTH_MAX = 16
/** Bytes of one content, which is returned as one array. Above: `too-large`. */
export const CONTENT_BYTES_MAX = 256 * MIB
/**
 * Blocks of one content, inner nodes included: sixteen times as many as our own splitting makes. Above:
 * `too-large`.
 */
export const CONTENT_BLOCKS_MAX = 16 * 1_024

/**
 * Content that a client stores and provides. Browsers let a site store much more without asking the user. Above:
 * `too-large`.
 */
export const KEPT_BYTES_MAX = 64 * MIB
/** Stored blocks and contents. All of them are listed in memory. Above: `too-large`. */
export const KEPT_BLOCKS_MAX = 8 * 1_024
export const KEPT_CONTENTS_MAX = 1_024
/** Blocks are written to storage in batches of this size: sixteen of our own blocks. */
export const KEPT_COMMIT_BYTES = 4 * MIB

/** Blocks that are requested from one peer at a time: twice as many as a link has in transit, so that it is never idle. */
export const EXCHANGE_WINDOW = 8
/** Blocks that are requested at the same time: the windows of four peers. They take at most 32 MiB of memory. */
export const EXCHANGE_WANTS_MAX = 32
/** Peers that one download uses: as many as one answer of the DHT names. */
export const EXCHANGE_PEERS_MAX = 20
/** A block that has not arrived after this time is also requested from an idle peer. The time is thirty slow round trips. */
export const EXCHANGE_STEAL_MS = 3_000
/**
 * The stream to a peer is closed if the peer owes blocks and sends nothing for this long: twice the time that a change of network takes.
 */
export const EXCHANGE_STALL_MS = 10_000
/** A peer whose stream failed is tried again after this time, which doubles with each failure. It gets this many tries in all. */
export const EXCHANGE_RETRY_MS = 500
export const EXCHANGE_TRIES_MAX = 4
/** Contents that are downloaded at the same time. Others wait. */
export const EXCHANGE_CONTENTS_MAX = 4
/**
 * Streams on which peers request blocks, for one peer and for all. A peer opens one for each content that it downloads, and old ones may
 * still be open. A stream above the limit of its peer is reset. Above the total, the least recently used idle stream is reset, or the new
 * one if none is idle.
 */
export const SERVED_OF_PEER_MAX = 8
export const SERVED_MAX = 64

/**
 * Sequence numbers in one page of 10 KiB. There are sixteen pages for names of other peers, and sixteen for own names. Above this, the
 * least recently used number is removed.
 */
export const SEEN_OF_PAGE_MAX = 256
/** Latest records in memory, 600 KB at most. They are used if an older version arrives later. */
export const SEEN_RECORDS_MAX = 64
/** An answer over HTTP: twenty heads of 5.3 KB, or twenty announcements of 7.3 KB, as text. Longer answers are rejected. */
export const DHT_ANSWER_BYTES_MAX = 256 * KIB
/** If the edge refuses a request for at most this time, the client waits and repeats it. It makes this many tries in all. */
export const DHT_WAIT_MS_MAX = 5_000
export const DHT_TRIES_MAX = 3
/** Peers that `dht.peers()` returns: by default, and at most. */
export const PEERS_SAMPLED = 8
export const PEERS_SAMPLED_MAX = 64
/**
 * Larger records are written to the mesh only while the edge is unreachable. Names and announcements are smaller; a value of 64 KiB at
 * twenty nodes would be more than a megabyte.
 */
export const BESIDE_EDGE_BYTES_MAX = 12 * KIB
/** A record from the mesh waits this long for the edge, which may have a newer one. */
export const EDGE_PATIENCE_MS = 1_000
/** Tries to publish a name while another device of the same identity publishes it too. */
export const PUBLISH_TRIES_MAX = 3
/** Rooms that are joined for one content, because its providers announced them. Further rooms are ignored. */
export const VISIT_ROOMS_MAX = 4
/** Providers whose announcements are looked up. Each takes a query to the DHT. */
export const VISIT_ASKED_MAX = 8
/** Timeout for joining such a room. After it, the room's providers count as unreachable. */
export const VISIT_ENTER_MS = 10_000
/**
 * Such a room is left this long after the download. Last messages may be on their way, and the next content may come from the same peers.
 */
export const VISIT_LINGER_MS = 2_000
