// Limits on the streams of one link. A stream's window starts at 8 KiB, and grows if the
// application keeps reading.

import { KIB, MIB } from '../base/units.ts'
import { FRAGMENT_BYTES_MAX, LINK_WINDOW_BYTES } from '../link/limits.ts'

/**
 * Maximum size of a message on the streams lane. Such a message fits into one link fragment, so no
 * stream has to wait for a message to be reassembled. Larger messages are dropped as `too-large`.
 */
export const STREAMS_MESSAGE_BYTES_MAX = FRAGMENT_BYTES_MAX

/** While several connections share a slow path, a message is full at this size already. */
export const SHORT_MESSAGE_BYTES = 16 * KIB

/** The numbers of the connections that a link's streams may have beside the main one. */
export const EXTRA_CONNECTIONS: readonly number[] = [1, 2, 3]

/** An extra connection stays open this long without being used, in case another file follows. */
export const EXTRA_IDLE_MS = 5_000

/**
 * Maximum number of bytes that a stream queues before it applies backpressure. This is enough to
 * fill one message.
 */
export const STREAM_PENDING_BYTES_MAX = 64 * KIB

/**
 * Maximum number of streams that a peer may have open on a link. If the application accepts every
 * stream and reads none, a hostile peer can fill 8,192 windows of 8 KiB, which is 64 MiB. Further
 * streams are refused as `too-many`, and our own `open` throws `queue-full`.
 */
export const STREAMS_MAX = 8_192

/**
 * Maximum number of queued refusals. Further refusals are discarded. Only a peer that opens streams
 * and acknowledges nothing reaches this limit.
 */
export const QUEUED_REFUSALS_MAX = 1_024

/**
 * Maximum total growth of all stream windows on a link. Once this limit is reached, no window grows
 * until another stream ends.
 */
export const WINDOW_GROWTH_BYTES_MAX = 16 * MIB

/**
 * Maximum number of unacknowledged bytes in the lane, however fast the path is (see pacer.ts).
 * This is enough to fill the link's window, and further data waits in its stream.
 */
export const LANE_UNACKNOWLEDGED_BYTES_MAX = LINK_WINDOW_BYTES + 256 * KIB

/**
 * Maximum number of messages that are on their way. Below this limit, each small write is sent
 * immediately. At the limit, small writes wait and are combined.
 */
export const LANE_UNACKNOWLEDGED_MESSAGES_MAX = 64
