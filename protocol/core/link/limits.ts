// Limits of a link: message and window sizes, timeouts, and when it switches paths.

import { KIB, MIB } from '../base/units.ts'

/** The payload of one link frame. Together with all headers it fills one WebSocket message, because each message has a fixed cost. */
export const FRAGMENT_BYTES_MAX = 64 * KIB - 128
/**
 * The largest application message. Both peers hold it in memory in full, so larger data needs a stream. Sending more
 * fails with `too-large`.
 */
export const LINK_MESSAGE_BYTES_MAX = 16 * MIB
/** How many bytes may be unacknowledged on a lane. This is enough for 200 Mbit/s at a round trip of 80 ms. */
export const LINK_WINDOW_BYTES = 2 * MIB
/**
 * Each fragment and each unread message counts this many extra bytes against the window, to cover its bookkeeping. A
 * window therefore holds at most 32,768 of them.
 */
export const LINK_OVERHEAD_BYTES = 64
/** How many messages may be queued on one link. Further sends fail with `queue-full`. */
export const LINK_QUEUE_MESSAGES_MAX = 10_000
/** How long a message that has no caller waiting for it may remain unacknowledged before it is abandoned. */
export const LINK_TTL_MS = 300_000
/** The bounds of the retransmission timeout, which is twice the round-trip time. */
export const RESEND_MIN_MS = 500
export const RESEND_MAX_MS = 8_000
/**
 * How long messages wait for a peer that has left every room, since it may be reloading its page. This is longer than
 * it takes to notice a dead socket (14 s) and see the peer again.
 */
export const DEPARTED_GRACE_MS = 20_000
/** How long a message from an unknown peer waits for the roster to show that peer, before it is rejected. */
export const STRANGER_WAITS_MS = 5_000
/** An unused link is deleted this long after its peer has left, by which time all its messages have expired. */
export const LINK_LINGER_MS = LINK_TTL_MS + 60_000

/**
 * A path counts as silent when an answer is overdue by four times the round trip plus jitter, clamped between the first
 * two values. A very slow path gets two round trips instead, up to the third value. A broken path is therefore noticed
 * within a second while there is traffic. The minimum leaves a busy page time to answer.
 */
export const PATH_SILENCE_MIN_MS = 500
export const PATH_SILENCE_USUAL_MAX_MS = 900
export const PATH_SILENCE_MS = 1_500
