// The configuration, inputs and effects of the bandwidth machine, which decides when this client
// may send how many bytes to each peer.

import type { Priority } from '../../../core/base/containers/priority-queue.ts'
import type { Share } from '../../../core/base/traffic.ts'
import type { ConnectionSettings } from '../settings.ts'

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

/** Asks for permission to send some bytes to a peer. */
export interface SendRequest {
  /** Identifies the request. It is answered by one `grant` or `refuse` with the same ticket. */
  readonly ticket: number
  readonly peer: string
  readonly bytes: number
  /** The kind of traffic, such as `live` or `bulk`. Each kind has a share of the upload. */
  readonly share: Share
  readonly priority: Priority
}

/** A message that is sent in one piece. It may be batched with others, or refused. */
export interface WholeMessageRequest extends SendRequest {
  readonly kind: 'wholeMessage'
  /** True if we are forwarding the message for another peer. */
  readonly forOthers: boolean
}

/** The next piece of a reliable message that waits in a link's queue. It is never refused. */
export interface FragmentRequest extends SendRequest {
  readonly kind: 'fragment'
  /** True for the first piece of an application's message. `sendsPerSecond` limits those. */
  readonly startsAppMessage: boolean
}

/** The next chunk of a stream. It may be granted fewer bytes than it asks for. */
export interface StreamRequest extends SendRequest {
  readonly kind: 'stream'
}

export type BandwidthInput =
  | WholeMessageRequest
  | FragmentRequest
  | StreamRequest
  | { readonly kind: 'streamDataAcknowledged'; readonly peer: string; readonly bytes: number }
  | { readonly kind: 'streamDataReceived'; readonly peer: string }
  /** The peer sent us one of its application's reliable messages. */
  | { readonly kind: 'messageReceived'; readonly peer: string; readonly bytes: number }
  /** The peer is connected, and should know our download limit before it sends anything. */
  | { readonly kind: 'announceLimit'; readonly peer: string }
  /** The peer acknowledged our probe, or the probe was lost. */
  | { readonly kind: 'probeSettled'; readonly peer: string }
  /** The peer has asked us to observe this limit. */
  | ({ readonly kind: 'limitReceived'; readonly peer: string } & Limit)
  /** The link has switched to another path, so earlier measurements no longer apply. */
  | { readonly kind: 'pathChanged'; readonly peer: string }
  | { readonly kind: 'linkEnded'; readonly peer: string }
  | { readonly kind: 'wake' }

export type BandwidthEffect =
  | { readonly kind: 'grant'; readonly ticket: number; readonly bytes: number }
  | { readonly kind: 'refuse'; readonly ticket: number }
  /** Send a probe to the peer, and dispatch `probeSettled` afterwards. */
  | { readonly kind: 'sendProbe'; readonly peer: string }
  /** Ask the peer to observe this limit. */
  | ({ readonly kind: 'sendLimit'; readonly peer: string } & Limit)

/** How to send to one peer, depending on the quality of the link. */
export interface SendPolicy {
  /** How long messages are delayed so that several of them can share a packet. */
  readonly batchMs: number
  /** On a slow link, only `high` and `critical` messages are forwarded for other peers. */
  readonly isSlow: boolean
}
