// The inputs, effects and states of the machine that negotiates a WebRTC connection (machine.ts).
//
// A *signal* is an offer, an answer or a list of candidates that travels through the room. Each
// `connection` field is the id of one RTCPeerConnection, which both peers share. A *round* is one
// offer and its answer. Each ICE restart begins a new round.

import type { DropReason } from '../../base/drops.ts'
import type { Random } from '../../base/machine-interface.ts'
import type { DeclineReason } from '../../wire/frame-registry.ts'
import type { SignalFrame } from '../../wire/signal-frames.ts'
import type { SkipReason } from '../paths/profile.ts'

export type IceState = 'connected' | 'disconnected' | 'failed' | 'closed'

export type FailureReason =
  | 'no-answer' // the peer did not answer our offer
  | 'no-path' // no pair of candidates worked in time
  | 'ice-failed' // the browser reports that no pair of candidates can work
  | 'not-supported' // the browser could not apply a session description
  | SkipReason // the attempt was skipped because it could not succeed

export interface NegotiationConfig {
  /** True for the peer that gives up its own offer if both peers offer. */
  readonly polite: boolean
  /** Returns why new connections are declined now, or undefined if they are accepted. */
  readonly declineReason: () => DeclineReason | undefined
  /**
   * False while no room or circuit reaches the peer. A `signalingRestored` input ends that time.
   */
  readonly canSignal: () => boolean
  readonly random: Random
}

export type NegotiationInput =
  /** We want a direct connection to the peer. */
  | { readonly kind: 'connect' }
  /** The peer has sent a signal. */
  | { readonly kind: 'signal'; readonly frame: SignalFrame }
  /** The browser has created our offer or answer. */
  | {
      readonly kind: 'localDescription'
      readonly connection: number
      readonly type: 'offer' | 'answer'
      readonly round: number
      readonly sdp: string
    }
  /** The browser has gathered one of our ICE candidates. */
  | { readonly kind: 'candidate'; readonly connection: number; readonly candidate: string }
  /** The browser has thrown an error while setting up this connection. */
  | { readonly kind: 'platformFailed'; readonly connection: number }
  | { readonly kind: 'iceState'; readonly connection: number; readonly state: IceState }
  | { readonly kind: 'channelsOpen'; readonly connection: number }
  | { readonly kind: 'channelsClosed'; readonly connection: number }
  /** The link has stopped receiving on the open connection, or has started again. */
  | { readonly kind: 'silent' }
  | { readonly kind: 'responsive' }
  /** The connection uses TURN credentials that have been replaced and will expire. */
  | { readonly kind: 'turnRenewed'; readonly connection: number }
  /** Signals can reach the peer again. Earlier signals may have been lost. */
  | { readonly kind: 'signalingRestored' }
  | { readonly kind: 'networkChanged' }
  /** The networks of the two peers allow no direct connection. */
  | { readonly kind: 'skip'; readonly reason: SkipReason }
  /** We no longer want a direct connection. */
  | { readonly kind: 'disconnect' }
  | { readonly kind: 'wake' }

export type NegotiationEffect =
  /** Create an RTCPeerConnection. */
  | { readonly kind: 'create'; readonly connection: number }
  /** Create an offer, and report it as `localDescription`. `restart` asks for an ICE restart. */
  | {
      readonly kind: 'makeOffer'
      readonly connection: number
      readonly round: number
      readonly restart: boolean
    }
  /** Apply the peer's offer, create an answer, and report that as `localDescription`. */
  | {
      readonly kind: 'acceptOffer'
      readonly connection: number
      readonly round: number
      readonly sdp: string
    }
  | { readonly kind: 'acceptAnswer'; readonly connection: number; readonly sdp: string }
  | {
      readonly kind: 'addCandidates'
      readonly connection: number
      readonly candidates: readonly string[]
    }
  | { readonly kind: 'destroy'; readonly connection: number }
  /** Send a signal to the peer. */
  | { readonly kind: 'signal'; readonly frame: SignalFrame }
  | { readonly kind: 'opened'; readonly connection: number }
  /** An attempt has failed. The machine retries by itself. */
  | { readonly kind: 'failed'; readonly reason: FailureReason }
  | { readonly kind: 'drop'; readonly reason: DropReason }

/** An offer or an answer that our browser has created. */
export type Description = Extract<NegotiationInput, { kind: 'localDescription' }>

export type NegotiationState =
  | { readonly kind: 'idle' }
  | { readonly kind: 'attempting' }
  | { readonly kind: 'open' }
  | { readonly kind: 'failed'; readonly reason: FailureReason; readonly retryAtMs: number }
  | { readonly kind: 'declined'; readonly reason: DeclineReason }
