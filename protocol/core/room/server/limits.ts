// Limits of a signaling room: its size, the send rates of its members, and its timeouts.
// Each comment gives the reason for the number, then what happens at the limit.

import { KIB, MIB } from '../../base/units.ts'

// ---- size -----------------------------------------------------------------------------------------

/**
 * Default number of members in a room. With 1,000 members the roster is 46 KB, and one broadcast takes 13 ms. At the limit: joins are
 * refused as `room-full`.
 */
export const ROOM_PEERS_MAX = 1_000

/** Highest value a deployment can set. A Durable Object holds at most 32,768 sockets. */
export const ROOM_PEERS_CEILING = 30_000

/** Connections of one peer in a room: its tabs and devices. Above: refused as `room-full`. */
export const CONNECTIONS_OF_PEER_MAX = 16

/**
 * Metadata of one member. It is stored in the socket attachment, which holds 16,384 bytes, and sent to every new member: 1 MiB in a room of
 * 1,000. Above: refused as `too-large`.
 */
export const METADATA_BYTES_MAX = 1_024

/**
 * The first message of a handshake, which travels in a join. It has 1,262 bytes. Small rooms send it to their members and do not store it.
 * Above: refused as `too-large`.
 */
export const HELLO_BYTES_MAX = 1_536

// ---- presence -------------------------------------------------------------------------------------

/** Ping interval of clients. The platform answers pings without waking the object. */
export const KEEP_ALIVE_MS = 10_000

/**
 * A member expires this long after its last ping: two lost pings and a late third. It is removed at the next sweep, at most 45 s after it
 * disappeared.
 */
export const PRESENCE_TIMEOUT_MS = 30_000

/**
 * About this many members send a sweep instead of their next ping. Up to this size that is every member, so one survivor is enough to remove
 * the others. If half of a larger room disappears at once, the chance that no survivor sweeps within 15 s is below 1 in 2,900.
 */
export const SWEEPERS = 16

// ---- send rates -----------------------------------------------------------------------------------

/** Token bucket of each socket. One token pays for about 50 µs of the object's time. Above: the message is dropped as `rate-limited`. */
export const TOKENS_PER_SECOND = 100
export const TOKENS_BURST = 200

/** Bytes each socket can send. Enough for an uplink of 32 Mbit/s. Above: dropped as `rate-limited`. */
export const BYTES_PER_SECOND = 4 * MIB
export const BYTES_BURST = 8 * MIB

export const TOKEN_COST = {
  /** A message of any size. Most of its cost is waking the object. */
  message: 1,
  /** Each further frame in a batch. Measured: an eighth of a separate message. */
  batchedFrame: 1 / 8,
  /** Each recipient of a broadcast. A broadcast to 1,000 members costs 16 tokens: six per second. */
  delivery: 1 / 64,
  /** A new pass. It takes two HMACs, and a client needs one per hour. */
  pass: 20,
} as const

/**
 * Rate-limited messages allowed before the socket is closed as `flooding`. Clients know their limits and wait, so only a faulty or hostile
 * client gets here.
 */
export const REFUSALS_BURST = 250
export const REFUSALS_PER_SECOND = 50

// ---- slow readers ---------------------------------------------------------------------------------

/**
 * Bytes sent to a member that it has not reported as read. The platform buffers without limit for a slow socket, so the room needs its own
 * limit. Above: messages to the member are dropped, and the sender of a relayed one gets `undeliverable` (slow).
 */
export const UNREAD_BYTES_MAX = 4 * MIB

/**
 * Joins, leaves and metadata are still sent up to this limit. Above: the socket is closed as
 * `slow-reader`.
 */
export const UNREAD_BYTES_CEILING = 5 * MIB

/** Clients report after reading this many bytes: 16 reports before `UNREAD_BYTES_MAX` is reached. */
export const READ_REPORT_BYTES = 256 * KIB
