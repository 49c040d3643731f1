// Limits of a relay object, and the settings that change them.

import type { Rate } from '../../core/base/token-bucket.ts'
import { integer, type ValuesOf } from '../../core/edge/settings/setting-types.ts'
import { PUBLISH_RATE, TOPIC_PING_MS } from '../limits.ts'

/** The processor time of one write to a socket, as bench/topics.ts measured it in workerd. The simulator and the cost page use it too. */
export const WRITE_MS = 0.062

export const TOPIC_SETTINGS = {
  // An object writes to one socket after another. With the default, the last one waits 31 ms.
  TOPIC_SOCKETS_MAX: integer(
    'subscribers of one relay object of a topic. Above: newcomers go to a child object',
    {
      default: 500,
      min: 2,
      max: 30_000,
    },
  ),
  TOPIC_REGION_MIN: integer('subscribers from one region for which a topic starts a relay object there', {
    default: 5,
    min: 1,
    max: 30_000,
  }),
  TOPIC_MESSAGES_PER_SECOND: integer(
    'messages a second in one topic, each kilobyte counted as a message. Above: `rate-limited`, the busiest addresses first',
    { default: 100, min: 1, max: 10_000 },
  ),
  TOPIC_PAUSE_MICROSECONDS: integer(
    'a busy relay object of a topic batches messages for this time × its subscribers. The default leaves half of its thread free',
    { default: Math.round(2 * WRITE_MS * 1_000), min: 0, max: 1_000 },
  ),
}
export type RelaySettings = ValuesOf<typeof TOPIC_SETTINGS>

/** Children of an object, and regions of a topic with the root's. A seventh call of an object waits for an earlier one. */
export const BRANCHES_MAX = 6
/** An object reports a count to its neighbours when it has changed by this part. Messages carry exact counts. */
export const COUNT_DRIFT = 0.1
/** A parent fills a child to this part of its sockets. The rest is room for the drift of the child's count. */
export const CHILD_FILL = 0.8
/** A parent takes back the subscribers of a child if both together fill at most this part of its sockets. */
export const MERGE_FILL = 0.5
/** A parent keeps calling an empty child this long after it sent a newcomer there. */
export const CHILD_KEPT_MS = 10_000
/** An object with subscribers repeats its count at the next event after this long, in case its parent lost it. */
export const COUNT_REPEAT_MS = 60_000
/** A busy object also waits this long for each call to another object. */
export const CALL_PAUSE_MS = 1
/** An object calls another once more after this time, and then gives up. */
export const RELAY_CALL_TIMEOUT_MS = 2_000
/** After it gave up on messages, it tries this often to tell the other object that they were lost. */
export const LOSS_NOTICE_EVERY_MS = 5_000
/** An object that has something to pass on to other objects sets an alarm this far ahead, which restarts it after a crash. */
export const CRASH_CHECK_MS = 15_000

/** What an object keeps for subscribers that reconnect: ten seconds of small messages at the default rate. Above: `missed`. */
export const REPLAY_MAX = { messages: 1_000, bytes: 512 * 1_024 } as const
/** The part of that which survives hibernation. A socket's attachment holds 16 KiB, of which a speaker takes up to 6.5. */
export const HIBERNATED_LOG_BYTES_MAX = 8 * 1_024
/** The log and all speakers on one attachment. A subscriber that lacks a speaker which did not fit emits `missed`. */
export const ATTACHED_BYTES_MAX = 15 * 1_024
/** A key that is younger is sent to all subscribers before its first message. Subscribers ask for older ones. */
export const NEW_SPEAKER_MS = 10_000
/** The rate of a socket's frames. An honest client stays below it, even if it resends a burst. Above: `flooding`. */
export const SOCKET_RATE: Rate = { perSecond: 2 * PUBLISH_RATE.perSecond, burst: 5 * PUBLISH_RATE.burst }
/** The cost of frames other than messages. A new speaker takes an ML-DSA verification. */
export const FRAME_COST = {
  newSpeaker: 50,
  speaker: 5,
  wantSpeaker: 2,
  wantGroups: 100,
  resume: 300,
  other: 1,
} as const

/** Unread bytes of a socket. Above `thinned` it gets no `low` or unreliable messages. Above `closed`: `slow-reader`. */
export const UNREAD_BYTES = { thinned: 512 * 1_024, closed: 1_024 * 1_024 } as const
/** A subscriber has vanished after three lost pings. The next event of the object removes it. */
export const TOPIC_SILENCE_MS = 3 * TOPIC_PING_MS + 5_000
