// Limits of a link: its messages and windows, its timeouts, and when it changes its path.

import { KIB, MIB } from '../base/units.ts'

/** Message bytes in one link frame. With all headers it fills one WebSocket message, because each message has a fixed cost. */
export const FRAGMENT_BYTES_MAX = 64 * KIB - 128
/** Bytes of an application message. Both peers hold it whole in memory; larger data needs a stream. Above: `too-large`. */
export const LINK_MESSAGE_BYTES_MAX = 16 * MIB
/** Unacknowledged bytes on a lane. Enough for 200 Mbit/s at 80 ms. */
export const LINK_WINDOW_BYTES = 2 * MIB
/**
 * Bytes that each fragment and each unread message adds to its own in a window, for the memory of its record. So a window holds at most
 * 32,768 of them.
 */
export const LINK_OVERHEAD_BYTES = 64
/** Messages that wait on one link. Above: `queue-full`. */
export const LINK_QUEUE_MESSAGES_MAX = 10_000
/** How long a message that no caller waits for can wait for its acknowledgement. After that it is given up. */
export const LINK_TTL_MS = 300_000
/** Fragments are sent again after twice the round trip without an acknowledgement, within these limits. */
export const RESEND_MIN_MS = 500
export const RESEND_MAX_MS = 8_000
/**
 * Messages to a peer that left every room wait this long, because it may be reloading its page. Longer than it takes us to notice a dead
 * socket (14 s) and to see the peer again.
 */
export const DEPARTED_GRACE_MS = 20_000
/**
 * A message from a peer that the application has not met waits this long for the room's roster to show the peer. Then it is
 * rejected.
 */
export const STRANGER_WAITS_MS = 5_000
/** An unused link is deleted this long after its peer left, which is longer than any message waits. */
export const LINK_LINGER_MS = LINK_TTL_MS + 60_000

/**
 * A path is silent if an answer is missing for four round trips and four times their jitter, from the first to the second of these times.
 * A very slow path gets two round trips, up to the third. So a cut is noticed within a second while there is traffic. A busy page may need
 * the shortest time to answer.
 */
export const PATH_SILENCE_MIN_MS = 500
export const PATH_SILENCE_USUAL_MAX_MS = 900
export const PATH_SILENCE_MS = 1_500
export const PATH_SILENCE_MS = 1_500
