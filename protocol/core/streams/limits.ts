// Limits of the streams of a link: their number, and their unread bytes.

import { KIB, MIB } from '../base/units.ts'
import { FRAGMENT_BYTES_MAX, LINK_WINDOW_BYTES } from '../link/limits.ts'

/**
 * Streams that a peer can have open on a link. Each may hold its first window, so a hostile peer
 * can fill 64 MiB if the application accepts all streams and reads none. Above: refused as
 * `too-many`. On our own side `open` throws `queue-full`.
 */
export const STREAMS_MAX = 8_192
/** The first window of a stream. Enough for a request without a round trip. */
export const STREAM_WINDOW_BYTES_MIN = 8 * KIB
/** The largest window of a stream: as large as the lane's, so that one stream can use the whole lane. */
export const STREAM_WINDOW_BYTES_MAX = LINK_WINDOW_BYTES
/** The window grows eightfold: 8 KiB, 64 KiB, 512 KiB, 2 MiB. A stream has its full speed after three round trips. */
export const STREAM_WINDOW_GROWTH = 8
/** How much all windows of a link can grow together. Above: windows keep their size. */
export const STREAMS_GROWTH_BYTES_MAX = 16 * MIB
/** A message of the lane is one fragment, so that no stream waits for the rest of it. Above: dropped as `too-large`. */
export const STREAMS_MESSAGE_BYTES_MAX = FRAGMENT_BYTES_MAX
/** Unacknowledged bytes in the lane. Enough to keep it busy. Other data waits in its stream. */
export const STREAMS_UNSETTLED_BYTES_MAX = LINK_WINDOW_BYTES + 256 * KIB
/** Unacknowledged messages in the lane. Small writes are sent at once up to this number, and share messages above it. */
export const STREAMS_UNSETTLED_MESSAGES_MAX = 64
/** Bytes of a stream that wait before a write must wait. One message, so that messages are full. */
export const STREAM_PENDING_BYTES_MAX = 64 * KIB
/** Refusals that wait. Only a peer that opens streams and acknowledges nothing reaches this. Above: not sent. */
export const STREAM_REFUSALS_MAX = 1_024
/** Bytes of a stream's label in UTF-8. Its length has one byte. */
export const STREAM_LABEL_BYTES_MAX = 255
