// The limits of sockets that clients of other libraries open. docs/compat/README.md lists them for users.

import type { Rate } from '../../base/token-bucket.ts'
import { KIB, MIB } from '../../base/units.ts'

export interface SocketLimits {
  /** Open sockets of one object. Above: `edge-busy`. */
  readonly socketsMax: number
  /** In characters or bytes. Above: `too-large`. */
  readonly frameLengthMax: number
  /** What one socket may send. Above: `rate-limited`. */
  readonly frames: Rate
  readonly bytes: Rate
  /**
   * Drops a frame that is too large, too fast or for a slow reader, and keeps the socket. Signaling clients answer strangers by
   * themselves, so an attacker could otherwise get them closed. `FLOOD` still closes a socket.
   */
  readonly dropsExcess: boolean
  /** Unread bytes of all sockets. Above: every socket counts as a slow reader. */
  readonly objectUnreadMax: number
  /** A socket that sends neither a frame nor a ping for this time, or up to a fifth less, is closed as `vanished`. */
  readonly silenceMs: number
}

/** For sockets that carry session descriptions and ICE candidates. */
export const SIGNALING_LIMITS: SocketLimits = {
  // An object reads the attachments of all its sockets when it wakes.
  socketsMax: 5_000,
  // Leaves room for a session description with video.
  frameLengthMax: 64 * KIB,
  // The bursts let a client exchange offers and candidates with all its peers at once.
  frames: { perSecond: 100, burst: 2_000 },
  bytes: { perSecond: 128 * KIB, burst: 2 * MIB },
  dropsExcess: true,
  objectUnreadMax: 48 * MIB,
  // A hidden tab may send only one ping a minute.
  silenceMs: 90_000,
}

/** Closes a socket whose excess is dropped. The rate is for all sockets of an address. A frame costs one token, and one for each KiB. */
export const FLOOD = { frameLengthMax: MIB, rate: { perSecond: 2_000, burst: 30_000 } } as const
/** Copies that the frames of one address may cause, by sockets that subscribe to them. Each 4 KiB count again. Above: dropped. */
export const COPIES_RATE: Rate = { perSecond: 3_000, burst: 30_000 }
/** Clients repeat an id from an offer in their answer. So a frame with a longer id is dropped. */
export const ECHOED_ID_LENGTH_MAX = 128
