// Limits of a signaling room: its size, its members' send rates, and its timeouts.

import { KIB, MIB } from '../../base/units.ts'

// ---- size ---------------------------------------------------------------------------------------

/**
 * The default size limit of a room. With 1,000 members, the roster is 46 KB and one broadcast takes
 * 13 ms. Further joins are refused as `room-full`.
 */
export const ROOM_PEERS_MAX = 1_000

/**
 * Upper bound for a deployment's room size limit. A Durable Object holds at most 32,768 sockets.
 */
export const ROOM_PEERS_CEILING = 30_000

/**
 * Maximum number of connections (tabs and devices) per peer in a room. Further connections are
 * refused as `room-full`.
 */
export const CONNECTIONS_OF_PEER_MAX = 16

/**
 * Maximum size of a member's metadata, which fits 960 bytes of signed and encrypted presence. The
 * metadata is stored in the socket attachment, which holds 16,384 bytes. A new member receives the
 * metadata of all others, which adds up to 1.1 MB in a room of 1,000. Larger metadata is refused as
 * `too-large`.
 */
export const METADATA_BYTES_MAX = 1_088

/**
 * Maximum size of the hello (the first handshake message) in a join. A real hello has 1,262 bytes.
 * Small rooms forward the hello to their members without storing it. A larger hello is refused as
 * `too-large`.
 */
export const HELLO_BYTES_MAX = 1_536

// ---- presence -----------------------------------------------------------------------------------

/** How often clients ping. Cloudflare answers pings without waking the Durable Object. */
export const KEEP_ALIVE_MS = 10_000

/**
 * A member expires this long after its last ping or message. The timeout tolerates two lost pings.
 * The next sweep removes the member, at most 45 s after it disappeared.
 */
export const PRESENCE_TIMEOUT_MS = 30_000

/**
 * Approximate number of members that send a sweep instead of their next ping. In rooms up to this
 * size, every member sends sweeps, so one remaining member is enough to remove the others. If half
 * of a larger room disappears at once, the chance that no remaining member sweeps within 15 s is
 * below 1 in 2,900.
 */
export const SWEEPERS = 16

// ---- send rates ---------------------------------------------------------------------------------

/**
 * The token bucket of each socket. One token pays for about 50 µs of the object's time. Excess
 * messages are dropped as `rate-limited`.
 */
export const TOKENS_PER_SECOND = 100
export const TOKENS_BURST = 200

/**
 * The bandwidth limit of each socket, which is enough for a 32 Mbit/s uplink. Excess messages are
 * dropped as `rate-limited`.
 */
export const BYTES_PER_SECOND = 4 * MIB
export const BYTES_BURST = 8 * MIB

export const TOKEN_COST = {
  /** The cost of a message of any size, which mainly reflects the time to wake the object. */
  message: 1,
  /**
   * The cost of each additional frame in a batch, which takes about an eighth of the time of a
   * separate message.
   */
  batchedFrame: 1 / 8,
  /**
   * The cost per recipient of a broadcast. A broadcast to 1,000 members costs 16 tokens, which
   * allows six per second.
   */
  delivery: 1 / 64,
  /** The cost of a new pass, which takes a few HMACs. A client needs one per hour. */
  pass: 20,
} as const

/**
 * Number of rate-limited messages after which the socket is closed as `flooding`. Clients know
 * their limits and pace themselves, so only a faulty or hostile client reaches this number.
 */
export const REFUSALS_BURST = 250
export const REFUSALS_PER_SECOND = 50

// ---- slow readers -------------------------------------------------------------------------------

/**
 * Maximum number of bytes that the room has sent to a member, and that the member has not yet
 * reported as read. Cloudflare buffers without limit for a slow socket, so the room needs its own
 * bound. Beyond this limit, messages to the member are dropped, and the sender of a relayed message
 * gets `undeliverable`.
 */
export const UNREAD_BYTES_MAX = 4 * MIB

/**
 * Joins, leaves and metadata are still sent to a slow reader until its unread bytes reach this
 * higher limit. Beyond that, the socket is closed as `slow-reader`.
 */
export const UNREAD_BYTES_CEILING = 5 * MIB

/**
 * Number of bytes after which a client reports how much it has read. It is a sixteenth of
 * `UNREAD_BYTES_MAX`.
 */
export const READ_REPORT_BYTES = 256 * KIB
