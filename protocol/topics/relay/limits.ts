// Limits of a relay object, and the settings that change them.

import type { Rate } from '../../core/base/token-bucket.ts'
import { integer, type ValuesOf } from '../../core/edge/settings/setting-types.ts'
import { PUBLISH_RATE, TOPIC_PING_MS } from '../limits.ts'

/**
 * The CPU time of one socket write, as measured in workerd by bench/topics.ts. The simulator and the cost
 * page use it too.
 */
export const WRITE_MS = 0.062

export const TOPIC_SETTINGS = {
  // An object writes to its sockets sequentially. At the default, the last subscriber waits 31 ms.
  TOPIC_SOCKETS_MAX: integer(
    'Subscribers per relay object of a topic. Further subscribers are sent to a child object',
    {
      default: 500,
      min: 2,
      max: 30_000,
    },
  ),
  TOPIC_REGION_MIN: integer('Number of subscribers in one region at which a topic starts a relay object there', {
    default: 5,
    min: 1,
    max: 30_000,
  }),
  TOPIC_MESSAGES_PER_SECOND: integer(
    'Messages per second in one topic, counting each kilobyte as a message. The busiest addresses get `rate-limited` first',
    { default: 100, min: 1, max: 10_000 },
  ),
  TOPIC_PAUSE_MICROSECONDS: integer(
    'Time per subscriber for which a busy relay object batches messages. The default keeps its CPU about half idle',
    { default: Math.round(2 * WRITE_MS * 1_000), min: 0, max: 1_000 },
  ),
}
export type RelaySettings = ValuesOf<typeof TOPIC_SETTINGS>

/**
 * The most children per object, and the most regions per topic including the root's. An object can make only
 * six concurrent calls.
 */
export const BRANCHES_MAX = 6
/**
 * An object reports its subscriber count when it has changed by this fraction. Calls that carry messages
 * always include the exact count.
 */
export const COUNT_DRIFT = 0.1
/**
 * A parent fills a child to this fraction of its capacity. The headroom allows for the child's count being
 * out of date.
 */
export const CHILD_FILL = 0.8
/** A parent absorbs a child's subscribers if together they fill at most this fraction of its capacity. */
export const MERGE_FILL = 0.5
/**
 * After redirecting a subscriber to a child, the parent keeps forwarding to that child for this long, even if
 * it is still empty.
 */
export const CHILD_RETENTION_MS = 10_000
/** An object with subscribers repeats its count at the next event after this long, in case its parent lost it. */
export const COUNT_REPEAT_MS = 60_000
/** A busy object extends its batching pause by this much for each call to another object. */
export const CALL_PAUSE_MS = 1
/** The timeout of a call to another object. The call is retried once. */
export const RELAY_CALL_TIMEOUT_MS = 2_000
/** After failing to forward messages, an object tries this often to notify the other object of the loss. */
export const LOSS_NOTICE_EVERY_MS = 5_000
/**
 * While an object has messages to forward, it sets an alarm this far ahead, so that it is restarted after a
 * crash.
 */
export const CRASH_CHECK_MS = 15_000

/**
 * The size of the replay log, which holds ten seconds of small messages at the default rate. Older messages
 * lead to `missed`.
 */
export const REPLAY_MAX = { messages: 1_000, bytes: 512 * 1_024 } as const
/**
 * How much of the replay log survives hibernation. A socket's attachment holds 16 KiB, of which a publisher
 * key takes up to 6.5 KiB.
 */
export const HIBERNATED_LOG_BYTES_MAX = 8 * 1_024
/**
 * The room for the log and all publisher keys on one attachment. A subscriber that needs a key which did not
 * fit emits `missed`.
 */
export const ATTACHED_BYTES_MAX = 15 * 1_024
/**
 * A publisher key younger than this is pushed to all subscribers before its first message. Older keys are
 * sent on request.
 */
export const NEW_PUBLISHER_KEY_MS = 10_000
/**
 * The rate limit of one socket. An honest client stays below it even when it resends a burst. Others are
 * closed with `flooding`.
 */
export const SOCKET_RATE: Rate = { perSecond: 2 * PUBLISH_RATE.perSecond, burst: 5 * PUBLISH_RATE.burst }
/**
 * The rate-limit cost of frames other than messages. A new publisher key is expensive because it needs an
 * ML-DSA verification.
 */
export const FRAME_COST = {
  newPublisherKey: 50,
  publisherKey: 5,
  wantPublisherKey: 2,
  wantGroups: 100,
  resume: 300,
  other: 1,
} as const

/**
 * Thresholds for a socket's send buffer. Above `thinned`, low-priority and unreliable messages are skipped.
 * Above `closed`, the socket is closed with `slow-reader`.
 */
export const UNREAD_BYTES = { thinned: 512 * 1_024, closed: 1_024 * 1_024 } as const
/** A subscriber is considered gone after three missed pings, and is removed at the object's next event. */
export const TOPIC_SILENCE_MS = 3 * TOPIC_PING_MS + 5_000
