// The inputs and effects of the gossip machine. Its times are on the host's monotonic clock.

import type { RefusalReason, TopicFrame } from '../frames.ts'
import type { Speaker, TopicMessage } from '../message.ts'

/** The source or receiver that is the relay. Neighbours are named by their connection ids. */
export const RELAY = ''
export const NEVER = Number.POSITIVE_INFINITY

/** Asks the host to verify a message of this speaker, or else the speaker. */
export interface Check {
  readonly kind: 'check'
  readonly from: string
  readonly speaker: Speaker
  readonly message?: TopicMessage
  readonly isUnrelayed?: boolean
}

/** `invalid`: signed correctly, but not for the application. Its carrier is not blamed. */
export type Verdict = 'valid' | 'invalid' | 'forged'

export type GossipInput =
  | { readonly kind: 'frames'; readonly from: string; readonly frames: readonly TopicFrame[] }
  | { readonly kind: 'linked'; readonly neighbour: string; readonly peer: string }
  | { readonly kind: 'unlinked'; readonly neighbour: string }
  | { readonly kind: 'relayLost' }
  /** The relay answered the ping that we sent at this time. */
  | { readonly kind: 'pong'; readonly pingedAtMs: number }
  /** The client has switched to another edge. */
  | { readonly kind: 'moved' }
  /** A light peer carries no messages for others. */
  | { readonly kind: 'carrier'; readonly isCarrier: boolean }
  | { readonly kind: 'publish'; readonly speaker: Speaker; readonly message: TopicMessage }
  /** The application no longer waits for this message to be sent. */
  | { readonly kind: 'cancel'; readonly id: string }
  /** Answers checks, in their order. `value` is the decoded message, which `deliver` returns. */
  | { readonly kind: 'checked'; readonly check: Check; readonly verdict: Verdict; readonly value?: unknown }
  | { readonly kind: 'wake' }

export type Conduct = 'kept' | 'broken' | 'forged'

export type GossipEffect =
  | Check
  | { readonly kind: 'send'; readonly to: string; readonly frames: readonly TopicFrame[] }
  | {
      readonly kind: 'deliver'
      readonly value: unknown
      readonly speaker: Speaker
      readonly message: TopicMessage
      readonly from: string
    }
  /** Messages may have been lost to us. */
  | { readonly kind: 'missed' }
  /** The relay took our message. */
  | { readonly kind: 'sent'; readonly id: string }
  | {
      readonly kind: 'refused'
      readonly id: string
      readonly reason: RefusalReason
      readonly retryAfterMs: number
    }
  | { readonly kind: 'conduct'; readonly neighbour: string; readonly conduct: Conduct }
  | { readonly kind: 'drop'; readonly reason: string }
  /** Our clock and the relay's differ. A new socket sets it again. */
  | { readonly kind: 'reconnect' }

export type Emit = (effect: GossipEffect) => void

export interface Neighbour {
  readonly peer: string
  readonly linkedAtMs: number
  /** False until its first `hello` or `bodies`. */
  isReady: boolean
  wantsBodies: boolean
  isCarrier: boolean
  paidUntilMs: number
}
