// Limits that several modules of streams share.

import { KIB } from '../base/units.ts'
import { FRAGMENT_BYTES_MAX } from '../link/limits.ts'

/** A message of the lane fits into one fragment, so no stream has to wait for reassembly. Larger messages are dropped as `too-large`. */
export const STREAMS_MESSAGE_BYTES_MAX = FRAGMENT_BYTES_MAX
/** How many bytes a stream queues before it applies backpressure. This is one message's worth, so that messages can be filled. */
export const STREAM_PENDING_BYTES_MAX = 64 * KIB
