// Limits on the streams of one link, and on the *lane* of the link that carries their messages.

import { KIB, MIB } from '../base/units.ts'
import { FRAGMENT_BYTES_MAX, LINK_WINDOW_BYTES } from '../link/limits.ts'

/**
 * Maximum size of a message on the streams lane. Such a message fits into one link fragment, so no
 * stream has to wait for a message to be reassembled. Larger messages are dropped as `too-large`.
 */
export const STREAMS_MESSAGE_BYTES_MAX = FRAGMENT_BYTES_MAX

/**
 * Maximum number of bytes that a stream queues before it applies backpressure. This is enough to
 * fill one message.
 */
export const STREAM_PENDING_BYTES_MAX = 64 * KIB

/**
 * Maximum number of streams that a peer may have open on a link. Each stream can fill its initial
 * window, so a hostile peer can make us buffer 64 MiB if the application accepts every stream and
 * reads none. Further streams are refused as `too-many`, and our own `open` throws `queue-full`.
 */
export const STREAMS_MAX = 8_192

/**
 * Maximum number of queued refusals. Further refusals are discarded. Only a peer that opens streams
 * and acknowledges nothing reaches this limit.
 */
export const STREAM_REFUSALS_MAX = 1_024

/**
 * Maximum total growth of all stream windows on a link. Once this limit is reached, no window grows
 * until another stream ends.
 */
export const STREAMS_GROWTH_BYTES_MAX = 16 * MIB

/**
 * Maximum number of unacknowledged bytes in the lane. This is enough to keep the lane busy, and
 * further data waits in its stream.
 */
export const STREAMS_UNSETTLED_BYTES_MAX = LINK_WINDOW_BYTES + 256 * KIB

/**
 * Maximum number of unacknowledged messages in the lane. Below this limit, each small write is sent
 * immediately. At the limit, small writes wait and are combined.
 */
export const STREAMS_UNSETTLED_MESSAGES_MAX = 64
