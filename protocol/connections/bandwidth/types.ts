// The configuration, inputs and effects of the bandwidth machine, which decides when this client
// may send how many bytes to each peer.
//
// Each request to send has a *ticket*, and is answered by one `grant` with the same ticket. *Live*
// traffic is that of a call, a game or a live stream.

import type { ConnectionSettings } from '../settings.ts'
import type { SendRequest } from './shares.ts'

export interface BandwidthConfig {
  readonly settings: ConnectionSettings
  /** Returns true while this client is in a call, a game or a live stream. */
  readonly isLive: () => boolean
  readonly getRoundTripMs: (peer: string) => number | undefined
}

/** What a receiver asks of a sender. */
export interface Limit {
  /** True if the receiver has live traffic, for which the sender's bulk streams must make way. */
  readonly isLive: boolean
  /** The rate that the sender must not exceed. */
  readonly kbps: number
}

export type BandwidthInput =
  /** A whole message. `forOthers` means that we are forwarding it, so it may be refused. */
  | ({ readonly kind: 'message'; readonly forOthers: boolean } & SendRequest)
  /**
   * A piece of a reliable message that is waiting in a link's queue. It is neither batched nor
   * refused, because each lane (an ordered queue within the link) asks for only one at a time.
   * `isCounted` marks the beginning of a channel message, which counts towards `sendsPerSecond`.
   */
  | ({ readonly kind: 'fragment'; readonly isCounted: boolean } & SendRequest)
  /** A stream may be granted fewer bytes than it requested. */
  | ({ readonly kind: 'stream' } & SendRequest)
  | { readonly kind: 'streamDataAcknowledged'; readonly peer: string; readonly bytes: number }
  | { readonly kind: 'streamDataReceived'; readonly peer: string }
  /** The peer sent us a reliable channel message. */
  | { readonly kind: 'messageReceived'; readonly peer: string; readonly bytes: number }
  /** The peer can reach us, and should know our download limit before it sends anything. */
  | { readonly kind: 'reachable'; readonly peer: string }
  /** The peer acknowledged the probe, or the probe was lost. */
  | { readonly kind: 'probeSettled'; readonly peer: string }
  /** The peer has asked us to observe this limit. */
  | ({ readonly kind: 'limit'; readonly peer: string } & Limit)
  /** The link has switched to another path, so earlier measurements no longer apply. */
  | { readonly kind: 'pathChanged'; readonly peer: string }
  | { readonly kind: 'linkEnded'; readonly peer: string }
  | { readonly kind: 'wake' }

export type BandwidthEffect =
  /** A grant of zero bytes means that the message is refused. */
  | { readonly kind: 'grant'; readonly ticket: number; readonly bytes: number }
  /** Send a tiny message to the peer, and dispatch `probeSettled` afterwards. */
  | { readonly kind: 'probe'; readonly peer: string }
  /** Ask the peer to observe this limit. */
  | ({ readonly kind: 'limit'; readonly peer: string } & Limit)

/** How to send to one peer, depending on the quality of the link. */
export interface SendPolicy {
  /** How long messages are delayed so that several of them can share a packet. */
  readonly batchMs: number
  /** On a slow link, only `high` and `critical` messages are forwarded for other peers. */
  readonly isSlow: boolean
}
