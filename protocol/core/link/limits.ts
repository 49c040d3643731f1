// The sizes and times of a link. README.md defines the terms.

import { KIB, MIB } from '../base/units.ts'
import { MESSAGE_BYTES_MAX } from '../wire/batch.ts'

/**
 * Maximum size of a packet. Sealing it adds 27 bytes and relaying it 5, and the result must fit
 * into one WebSocket message.
 */
export const PACKET_BYTES_MAX = MESSAGE_BYTES_MAX - 32

/**
 * A fragment of this size nearly fills a packet. Large ones are cheaper, because the edge's cost is
 * mostly per message.
 */
export const FRAGMENT_BYTES_MAX = 64 * KIB - 128

/**
 * Maximum size of an application message. Both peers hold the whole message in memory, so larger
 * data needs a stream. Sending a larger message fails with `too-large`.
 */
export const LINK_MESSAGE_BYTES_MAX = 16 * MIB

/** A link carries that much, and what a room adds to a message: its position, fences and seal. */
export const WRAPPED_MESSAGE_BYTES_MAX = LINK_MESSAGE_BYTES_MAX + 64 * KIB

/** The window of each sequence. This is enough for 200 Mbit/s at a round-trip time of 80 ms. */
export const LINK_WINDOW_BYTES = 2 * MIB

/** The window also ends after this many fragments, whose verdicts fit into one acknowledgement. */
export const LINK_WINDOW_FRAGMENTS = 1_000

/** What each fragment and each unread message counts against the window, besides its own bytes. */
export const LINK_OVERHEAD_BYTES = 64

/**
 * A lane with this much in flight is *busy*: its own data may be what delays an answer. A receiver
 * reports the arrival of this much without waiting for verdicts, so a sender must allow for more.
 */
export const BUSY_BYTES = 16 * KIB

/** Direct connections are numbered. Only streams open further ones (../streams/README.md). */
export const MAIN_CONNECTION = 0

/** Maximum number of queued messages per link. Further sends fail with `queue-full`. */
export const LINK_QUEUE_MESSAGES_MAX = 10_000

/** The timeout of messages for which no caller is waiting. */
export const LINK_TTL_MS = 300_000

/** By default, a direct carrier that was recently used is pinged this often. */
export const PATH_PING_MS = 2_000

/**
 * How long a link and its messages wait for a peer that has left every room, since the peer may
 * join again. This is longer than it takes to notice a dead socket (14 s) and see the peer again.
 */
export const DEPARTED_GRACE_MS = 20_000

/**
 * How long a message from an unknown peer waits for the roster to show that peer. After that, the
 * message is rejected.
 */
export const UNLISTED_WAIT_MS = 5_000

/** For this many ended links, we remember what they had received, so that nothing arrives twice. */
export const ENDED_LINKS_MAX = 1_000

/**
 * A client replaces its card after this time, and its peers then replace their keys. Whoever steals
 * its memory can therefore open at most a day of recorded traffic.
 */
export const CARD_LIFETIME_MS = 86_400_000

/**
 * The limits that an application can change with `configure()`, which documents and checks them.
 */
export interface LinkSettings {
  readonly queueMessagesMax: number
  readonly messageTtlMs: number
  /** How strongly the queue favours messages of a higher priority. */
  readonly priorityRatio?: number
  readonly pingIntervalMs?: number
  /** Whether critical messages take both the direct carrier and the relay. */
  readonly redundancy?: 'auto' | 'off'
}
