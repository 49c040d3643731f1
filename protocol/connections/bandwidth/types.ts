// Inputs and effects of the bandwidth machine.

import type { Priority } from '../../core/base/priority-queue.ts'
import type { Share } from '../../core/base/traffic.ts'
import type { ConnectionSettings } from '../settings.ts'

export interface BandwidthConfig {
  readonly settings: ConnectionSettings
  /** Returns true during a call, a game or a live stream of this client. */
  readonly isLive: () => boolean
  readonly roundTripOf: (peer: string) => number | undefined
}

/** Asks for permission to send. The answer is one `grant` with the same ticket. */
export interface Request {
  readonly ticket: number
  readonly peer: string
  readonly bytes: number
  readonly share: Share
  readonly priority: Priority
}

/** A receiver's limits for incoming streams. */
export interface Limit {
  readonly isLive: boolean
  readonly kbps: number
}

export type BandwidthInput =
  | ({ readonly kind: 'message'; readonly forOthers: boolean } & Request)
  /** A stream may be granted fewer bytes than it asks for. */
  | ({ readonly kind: 'stream' } & Request)
  /** The peer acknowledged bytes of our streams, or sent bytes of its own. */
  | { readonly kind: 'moved'; readonly peer: string; readonly isOurs: boolean; readonly bytes: number }
  /** The peer acknowledged the probe, or the link gave it up. */
  | { readonly kind: 'probed'; readonly peer: string }
  | ({ readonly kind: 'limit'; readonly peer: string } & Limit)
  /** The link has ended or changed its path, so its measurements no longer hold. */
  | { readonly kind: 'linkChanged'; readonly peer: string; readonly hasEnded: boolean }
  | { readonly kind: 'wake' }

export type BandwidthEffect =
  /** No bytes: the message is refused. */
  | { readonly kind: 'grant'; readonly ticket: number; readonly bytes: number }
  /** Send a tiny message, and answer with `probed`. */
  | { readonly kind: 'probe'; readonly peer: string }
  | ({ readonly kind: 'limit'; readonly peer: string } & Limit)

/** How to send to one peer, by the quality of the line. */
export interface LinePolicy {
  /** Messages wait this long, so that they share packets. */
  readonly gatherMs: number
  /** Unreliable messages repeat the one before, as in RFC 2198. */
  readonly repeats: boolean
  /** Only `high` and `critical` messages are carried for others. */
  readonly isSlow: boolean
}
