// Limits of a link: message and window sizes, timeouts, and when it switches paths.
//
// A *link* is the reliable connection between two endpoints. It uses one of two *paths*, a direct
// connection or the relay, and has several *lanes*, each with its own order and window.

import { KIB, MIB } from '../base/units.ts'
import type { Repeater } from './datagrams.ts'

/**
 * Maximum payload of one link frame. A payload of this size, with all its headers, nearly fills a
 * WebSocket message. Large fragments are cheaper, because the edge's cost is mostly per message.
 */
export const FRAGMENT_BYTES_MAX = 64 * KIB - 128

/**
 * Maximum size of an application message. Both peers hold the whole message in memory, so larger
 * data needs a stream. Sending a larger message fails with `too-large`.
 */
export const LINK_MESSAGE_BYTES_MAX = 16 * MIB

/**
 * Maximum number of unacknowledged bytes per lane. This is enough for 200 Mbit/s at a round-trip
 * time of 80 ms.
 */
export const LINK_WINDOW_BYTES = 2 * MIB

/**
 * Number of extra bytes that each fragment and each unread message counts against the window, to
 * account for the memory that tracks it. A window therefore holds at most 32,768 fragments or
 * messages.
 */
export const LINK_OVERHEAD_BYTES = 64

/** Maximum number of queued messages per link. Further sends fail with `queue-full`. */
export const LINK_QUEUE_MESSAGES_MAX = 10_000

/**
 * Timeout for messages that no caller is waiting for. Such a message is abandoned if it is still
 * unacknowledged after this time.
 */
export const LINK_TTL_MS = 300_000

/**
 * The limits that an application can change with `configure()`, which documents and validates them.
 */
export interface LinkSettings {
  readonly queueMessagesMax: number
  readonly messageTtlMs: number
  /** How strongly the queue favours messages of a higher priority. */
  readonly priorityRatio?: number
  /** Undefined until configured, so that its default loads with the code for direct connections. */
  readonly pingIntervalMs?: number
  /** Whether critical messages are sent over both paths. */
  readonly redundancy?: 'auto' | 'off'
  /** Creates the error correction of a direct path. Without it, datagrams are sent once. */
  readonly repeater?: (() => Repeater) | undefined
}

/**
 * The bounds of the retransmission timeout. The timeout starts at twice the round-trip time, and
 * doubles each time it expires.
 */
export const RESEND_MIN_MS = 500
export const RESEND_MAX_MS = 8_000

/**
 * How long a link and its messages wait for a peer that has left every room, since the peer may
 * join again. This is longer than it takes to notice a dead socket (14 s) and see the peer again.
 */
export const DEPARTED_GRACE_MS = 20_000

/**
 * How long a message from an unknown peer waits for the roster to show that peer. After that, the
 * message is rejected.
 */
export const STRANGER_WAIT_MS = 5_000

/**
 * When a link ends, we remember how far it had received, so that a new link to the same peer can
 * discard duplicates. This is the maximum number of such positions.
 */
export const ENDED_LINKS_MAX = 1_000

/**
 * A path counts as silent when a response is overdue. The timeout is 4 × (round-trip time +
 * jitter), clamped between `PATH_SILENCE_MIN_MS` and `PATH_SILENCE_USUAL_MAX_MS`. On a very slow
 * path it is extended to two round trips, but never beyond `PATH_SILENCE_MAX_MS`. A broken path is
 * therefore noticed within a second while there is traffic. The minimum gives a busy page time to
 * respond.
 */
export const PATH_SILENCE_MIN_MS = 500
export const PATH_SILENCE_USUAL_MAX_MS = 900
export const PATH_SILENCE_MAX_MS = 1_500
