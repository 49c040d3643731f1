// Limits of the streams of a link: their number, and their unread bytes.

import { KIB, MIB } from '../base/units.ts'
import { FRAGMENT_BYTES_MAX, LINK_WINDOW_BYTES } from '../link/limits.ts'

/** A message of the lane is one fragment, so that no stream waits for the rest of it. Above: dropped as `too-large`. */
export const STREAMS_MESSAGE_BYTES_MAX = FRAGMENT_BYTES_MAX
/** Bytes of a stream that wait before a write must wait. One message, so that messages are full. */
export const STREAM_PENDING_BYTES_MAX = 64 * KIB
