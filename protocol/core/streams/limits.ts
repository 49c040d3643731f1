// Limits that several stream modules share.

import { KIB } from '../base/units.ts'
import { FRAGMENT_BYTES_MAX } from '../link/limits.ts'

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
