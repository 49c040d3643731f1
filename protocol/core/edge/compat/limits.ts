// Limits for sockets opened by clients of other libraries. docs/compat/README.md lists them for
// users.

import type { Rate } from '../../base/token-bucket.ts'
import { KIB, MIB } from '../../base/units.ts'

export interface SocketLimits {
  /**
   * The maximum number of open sockets in one object. Further sockets are refused with `edge-busy`.
   */
  readonly socketsMax: number
  /** The maximum length of a frame, in characters or bytes. Longer frames are `too-large`. */
  readonly frameLengthMax: number
  /** How fast one socket may send before it is `rate-limited`. */
  readonly frames: Rate
  readonly bytes: Rate
  /**
   * If true, a frame that is too large, over the rate limit or addressed to a slow reader is
   * dropped, and the socket stays open. Signaling clients reply to any peer automatically. If such
   * frames closed the socket, an attacker could disconnect a client by provoking too many replies.
   * A socket that exceeds the `FLOOD` limits is still closed.
   */
  readonly dropsExcess: boolean
  /**
   * A socket that sends neither a frame nor a ping within this time is closed as `vanished`.
   * Activity is recorded coarsely, so the timeout can be up to 20% shorter.
   */
  readonly silenceMs: number
}

/** The limits for signaling sockets, which carry session descriptions and ICE candidates. */
export const SIGNALING_LIMITS: SocketLimits = {
  // The number is limited because an object reads the attachments of all its sockets when it wakes.
  socketsMax: 5_000,
  // This is enough for a session description with video.
  frameLengthMax: 64 * KIB,
  // The bursts let a client exchange offers and candidates with all its peers at once.
  frames: { perSecond: 100, burst: 2_000 },
  bytes: { perSecond: 128 * KIB, burst: 2 * MIB },
  dropsExcess: true,
  // Browsers throttle timers in hidden tabs, so a client may ping only once a minute.
  silenceMs: 90_000,
}

/** When the unread bytes of all sockets exceed this, every socket is treated as a slow reader. */
export const OBJECT_UNREAD_BYTES_MAX = 48 * MIB

/**
 * A socket that exceeds these limits is flooding, and is closed even if `dropsExcess` is set. The
 * rate is a token bucket that all sockets of an address share. A frame costs one token, plus one
 * per KiB.
 */
export const FLOOD = { frameLengthMax: MIB, rate: { perSecond: 2_000, burst: 30_000 } } as const
/**
 * Limits the fan-out that one address can cause. Each copy of a frame costs one token per 4 KiB,
 * and frames over the limit are dropped.
 */
export const COPIES_RATE: Rate = { perSecond: 3_000, burst: 30_000 }
/**
 * Maximum length of an offer's id. Offers with a longer id are dropped, because the receiving
 * client would repeat the id in its answer.
 */
export const ECHOED_ID_LENGTH_MAX = 128
