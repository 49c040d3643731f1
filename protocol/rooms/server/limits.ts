// Limits of a signaling room: its size, its members' send rates, and its timeouts. README.md
// defines the terms.

import type { Rate } from '../../core/base/token-bucket.ts'
import { KIB, MIB } from '../../core/base/units.ts'
import { PEER_ID_BYTES } from '../../core/identity/peer-id.ts'
import { FRAME, SESSION_BYTES } from '../../core/wire/frame-registry.ts'

// ---- size ---------------------------------------------------------------------------------------

/**
 * The default size limit of a room. With 1,000 members, one broadcast takes 13 ms. Members that
 * are reconnecting count too. Further joins are refused as `room-full`.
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
 * Maximum size of the hello in a join. The room forwards it without storing it.
 * A larger hello is refused as `too-large`.
 */
export const HELLO_BYTES_MAX = 1_536

/** Maximum size of a member's credentials. Larger ones are refused as `too-large`. */
export const CREDENTIALS_BYTES_MAX = 224

// ---- what the room remembers --------------------------------------------------------------------

/**
 * How long the room keeps an appended frame, and the record of a member that has left. By default,
 * a silent member loses its place after about 45 s (see `PRESENCE_TIMEOUT_MS`), and this is twice
 * as long.
 */
export const LOG_RETENTION_MS = 90_000

/** Maximum size of one member's tail in memory. It has room for two frames of the largest size. */
export const TAIL_BYTES_MAX = 128 * KIB

/**
 * Maximum size of all tails together. With the roster of a full room, a replay of this size stays
 * below `UNREAD_BYTES_CEILING`.
 */
export const ROOM_TAILS_BYTES_MAX = 2 * MIB

/**
 * How much of a tail survives hibernation. An attachment has 16 KiB, of which the member's other
 * data and the room's metrics can take the rest.
 */
export const SAVED_TAIL_BYTES_MAX = 6 * KIB

/**
 * A row holds the member's whole tail, because nobody can ask a member that has left for a frame.
 * Beyond this many rows, it holds only as much as an attachment, which bounds what waking reads.
 */
export const WHOLE_TAIL_ROWS_MAX = 32

/** Maximum number of records of members that have left. Whoever misses an evicted one has a gap. */
export const LEFT_MEMBERS_MAX = 256

/**
 * How far ahead of the clock we believe the position in a join. This covers the difference between
 * two servers' clocks, and bounds what a false position can do.
 */
export const TIME_LEAD_MAX_MS = 60_000

/** Maximum length of a member's note. */
export const NOTE_LENGTH_MAX = 7 * KIB

/** How many bytes the room replays to one peer. Beyond that, its connections get no replay. */
export const REPLAY_RATE: Rate = { perSecond: MIB / 2, burst: 4 * MIB }

/**
 * Maximum number of members in an `awaiting` frame, which is what fits into one message. With that
 * frame, a member tells a restarted room whom it knew. Those that nobody lists get no replay.
 */
export const AWAITED_MAX = 1_300

/**
 * Maximum size of an appended payload, which must fit into one message with its header. A larger
 * one is refused as `too-large`.
 */
export const APPEND_BYTES_MAX = 65_000

// ---- presence -----------------------------------------------------------------------------------

/** How often clients ping. Cloudflare answers pings without waking the Durable Object. */
export const KEEP_ALIVE_MS = 10_000

/**
 * A sweep closes the socket of a member that has been silent for this long, which tolerates two
 * lost pings. The member keeps its place until 44 s after its last ping: 10 s until the next one
 * was due, 4 s for the answer, and 30 s to reconnect.
 */
export const PRESENCE_TIMEOUT_MS = 30_000

/**
 * Approximate number of members that send a sweep instead of their next ping, once one is due. In
 * rooms up to this size, every member does, so one remaining member is enough to remove the others.
 * If half of a larger room disappears at once, the chance that no remaining member sweeps within
 * 15 s is below 1 in 2,900.
 */
export const SWEEPERS = 16

/**
 * A probed member loses its socket unless it shows a sign of life within this time. Clients allow
 * their own pings just as long, and it leaves room for a page that is busy for a few seconds.
 */
export const PROBE_TIMEOUT_MS = 4_000

/**
 * A probe waits behind the member's unread bytes, so its timeout grows by the time that they take
 * at this rate. Otherwise anyone could disconnect a slow reader by sending it a lot first. Up to
 * `READ_REPORT_BYTES` may have been read already, so a frozen member can gain 4 s from this.
 */
export const PROBE_READ_BYTES_PER_SECOND = 64 * KIB

/**
 * Minimum interval between two probes of one member, each of which costs a ping. The room ignores
 * further requests.
 */
export const PROBE_INTERVAL_MS = 1_000

/**
 * How many probes one peer may begin. That is enough for an honest one, which probes only its host,
 * but not for keeping a whole room under probe. The room ignores further requests.
 */
export const PROBE_RATE: Rate = { perSecond: 1, burst: 4 }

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

/**
 * Each byte of an append or of metadata counts this many times against the bandwidth limit. Every
 * member must read all of them or lose its socket, so no peer may write faster than a 2 Mbit/s
 * downlink can read.
 */
const APPEND_BYTE_FACTOR = 16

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
  /** The cost of a new pass, which takes a few HMACs. Needed once an hour. */
  pass: 20,
} as const

// The room enforces these costs, and clients use the same functions to stay within the limits.

/** The tokens that a frame costs on top of the message that carries it. */
export function extraTokenCost(frame: Uint8Array, memberCount: () => number): number {
  switch (frame[0]) {
    case FRAME.append:
    case FRAME.broadcast:
    case FRAME.metadata:
    case FRAME.sweep:
      return TOKEN_COST.delivery * memberCount()

    case FRAME.awaiting:
      // Each endpoint that the frame lists costs as much as one delivery.
      return (TOKEN_COST.delivery * frame.length) / (PEER_ID_BYTES + SESSION_BYTES)

    case FRAME.passWanted:
      return TOKEN_COST.pass

    default:
      return 0
  }
}

/** The bandwidth that a frame costs on top of its length. */
export function extraByteCost(frame: Uint8Array): number {
  const isReadByAll = frame[0] === FRAME.append || frame[0] === FRAME.metadata
  return isReadByAll ? (APPEND_BYTE_FACTOR - 1) * frame.length : 0
}

/**
 * How many rate-limited messages we tolerate before closing the socket as `flooding`. Clients know
 * their limits and pace themselves, so only a faulty or hostile client exceeds this.
 */
export const REFUSAL_RATE: Rate = { perSecond: 50, burst: 250 }

// ---- slow readers -------------------------------------------------------------------------------

/**
 * Maximum number of bytes that the room has sent to a member, and that the member has not yet
 * reported as read. Cloudflare buffers without limit for a slow socket, so the room needs its own
 * bound. Beyond this limit, relayed and unreliable frames to the member are dropped.
 */
export const UNREAD_BYTES_MAX = 4 * MIB

/**
 * Appended frames and the roster's changes are still sent to a slow reader until its unread bytes
 * reach this higher limit. Beyond that, the socket is closed as `slow-reader`, and the member
 * resumes on a new one.
 */
export const UNREAD_BYTES_CEILING = 5 * MIB

/**
 * Number of bytes after which a client reports how much it has read. It is a sixteenth of
 * `UNREAD_BYTES_MAX`.
 */
export const READ_REPORT_BYTES = 256 * KIB

/**
 * All connections of a peer share some token buckets, which a reconnect does not refill. Beyond
 * this number of peers, the one that was used least recently is forgotten. They are not saved,
 * because only a room that has been idle for ten seconds hibernates.
 */
export const PEER_BUCKETS_MAX = 4_096
