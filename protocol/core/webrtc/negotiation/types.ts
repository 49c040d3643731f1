// Inputs and effects of the machine for direct connections.

import type { DropReason } from '../../base/drops.ts'
import type { Random } from '../../base/machine-interface.ts'
import type { DeclineReason } from '../../wire/frame-registry.ts'
import type { SignalFrame } from '../../wire/frames.ts'
import type { SkipReason } from '../paths/profile.ts'

export type FailureReason =
  | 'no-answer' // the peer did not answer our offer
  | 'no-path' // no pair of candidates worked in time
  | 'ice-failed' // the browser says that none will
  | 'not-supported' // the browser could not do what the descriptions ask
  | SkipReason // the attempt was hopeless

export interface NegotiationConfig {
  /** True for the peer that gives up its own offer if both peers offer. */
  readonly polite: boolean
  /** Returns why new connections are declined now, or undefined if they are accepted. */
  readonly declineReason: () => DeclineReason | undefined
  readonly random: Random
}

export type NegotiationInput =
  | { readonly kind: 'connect' }
  | { readonly kind: 'signal'; readonly frame: SignalFrame }
  /** The browser made our offer or answer. */
  | {
      readonly kind: 'described'
      readonly connection: number
      readonly as: 'offer' | 'answer'
      readonly round: number
      readonly sdp: string
    }
  | { readonly kind: 'candidate'; readonly connection: number; readonly candidate: string }
  | { readonly kind: 'broken'; readonly connection: number }
  | {
      readonly kind: 'iceState'
      readonly connection: number
      readonly state: 'connected' | 'disconnected' | 'failed' | 'closed'
    }
  | { readonly kind: 'channelsOpen'; readonly connection: number }
  | { readonly kind: 'channelsClosed'; readonly connection: number }
  /** The link receives nothing on the open connection, or receives something again. */
  | { readonly kind: 'silent' }
  | { readonly kind: 'heard' }
  /** The connection uses TURN credentials that have been replaced and will expire. */
  | { readonly kind: 'renewed'; readonly connection: number }
  /** Signals can reach the peer again. Earlier ones may be lost. */
  | { readonly kind: 'reachable' }
  | { readonly kind: 'networkChanged' }
  /** The networks of the two peers allow no direct connection. */
  | { readonly kind: 'skip'; readonly reason: SkipReason }
  | { readonly kind: 'close' }
  | { readonly kind: 'wake' }

export type NegotiationEffect =
  | { readonly kind: 'create'; readonly connection: number }
  | {
      readonly kind: 'makeOffer'
      readonly connection: number
      readonly round: number
      readonly restart: boolean
    }
  | {
      readonly kind: 'acceptOffer'
      readonly connection: number
      readonly round: number
      readonly sdp: string
    }
  | { readonly kind: 'acceptAnswer'; readonly connection: number; readonly sdp: string }
  | { readonly kind: 'addCandidates'; readonly connection: number; readonly candidates: readonly string[] }
  | { readonly kind: 'destroy'; readonly connection: number }
  | { readonly kind: 'signal'; readonly frame: SignalFrame }
  | { readonly kind: 'opened'; readonly connection: number }
  | { readonly kind: 'lost'; readonly connection: number }
  | { readonly kind: 'failed'; readonly reason: FailureReason }
  | { readonly kind: 'drop'; readonly reason: DropReason }

export type NegotiationState =
  | { readonly kind: 'idle' }
  | { readonly kind: 'attempting' }
  | { readonly kind: 'open' }
  | { readonly kind: 'failed'; readonly reason: FailureReason; readonly retryAtMs: number }
  | { readonly kind: 'declined'; readonly reason: DeclineReason }
