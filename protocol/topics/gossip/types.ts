// The inputs and effects of the gossip machine. Its times are on the host's monotonic clock.

import type { TopicFrame } from '../frames.ts'
import type { PublisherKey, TopicMessage } from '../message.ts'

/** Identifies the relay as a source or destination. Neighbours are identified by their connection ids. */
export const RELAY = ''

/** Asks the host to verify `message`, or the publisher key itself if there is no message. */
export interface Check {
  readonly kind: 'check'
  readonly from: string
  readonly publisherKey: PublisherKey
  readonly message?: TopicMessage
  readonly isUnrelayed?: boolean
}

/**
 * `invalid` means correctly signed, but unacceptable to the application. The neighbour that forwarded it is
 * not penalized.
 */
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
  /** Reports whether we forward messages for others. Light peers do not. */
  | { readonly kind: 'relayPeer'; readonly isRelayPeer: boolean }
  | { readonly kind: 'publish'; readonly publisherKey: PublisherKey; readonly message: TopicMessage }
  /** The application has stopped waiting for this message to be sent. */
  | { readonly kind: 'cancel'; readonly id: string }
  /**
   * The result of a `check`. Results must arrive in order. `value` is the decoded message, which `deliver`
   * hands back.
   */
  | { readonly kind: 'checked'; readonly check: Check; readonly verdict: Verdict; readonly value?: unknown }
  | { readonly kind: 'wake' }

export type Conduct = 'delivered' | 'undelivered' | 'forged'

export type GossipEffect =
  | Check
  | { readonly kind: 'send'; readonly to: string; readonly frames: readonly TopicFrame[] }
  | {
      readonly kind: 'deliver'
      readonly value: unknown
      readonly publisherKey: PublisherKey
      readonly message: TopicMessage
      readonly from: string
    }
  /** We may have missed some messages. */
  | { readonly kind: 'missed' }
  /** The relay accepted our message. */
  | { readonly kind: 'sent'; readonly id: string }
  | Extract<TopicFrame, { kind: 'refused' }>
  | { readonly kind: 'conduct'; readonly neighbour: string; readonly conduct: Conduct }
  | { readonly kind: 'drop'; readonly reason: string }
  /** Our clock differs from the relay's. Reconnecting synchronizes it. */
  | { readonly kind: 'reconnect' }

export type Emit = (effect: GossipEffect) => void

export interface Neighbour {
  readonly peer: string
  readonly linkedAtMs: number
  /** False until the neighbour's first `hello` or `bodies` frame arrives. */
  isReady: boolean
  wantsBodies: boolean
  isRelayPeer: boolean
  paidUntilMs: number
}
