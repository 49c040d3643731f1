// The inputs and effects of the gossip machine. Its times are on the host's monotonic clock.

import type { RefusalReason, TopicFrame } from '../frames.ts'
import type { PublisherKey, TopicMessage } from '../message.ts'

/**
 * Identifies the relay as a source or destination. Neighbours are identified by their connection
 * ids.
 */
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
 * `invalid` means that the signature is correct, but the message or key is unacceptable, for
 * example because it fails the application's schema. The neighbour that forwarded it is not
 * penalized.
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
  /**
   * Reports whether we forward messages for others. Peers with limited resources, such as phones,
   * do not.
   */
  | { readonly kind: 'relayPeer'; readonly isRelayPeer: boolean }
  | {
      readonly kind: 'publish'
      readonly publisherKey: PublisherKey
      readonly message: TopicMessage
    }
  /** Collects this many confirmations for a message that the relay has accepted. */
  | { readonly kind: 'collect'; readonly id: string; readonly needed: number }
  /** The application has stopped waiting for this message to be sent. */
  | { readonly kind: 'cancel'; readonly id: string }
  /**
   * The result of a `check`. The host must dispatch results in the order in which the checks were
   * requested. `value` is the decoded message, which the machine passes on in the `deliver` effect.
   */
  | {
      readonly kind: 'checked'
      readonly check: Check
      readonly verdict: Verdict
      readonly value?: unknown
    }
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
  /** Another peer has confirmed our message. `count` peers have done so by now. */
  | { readonly kind: 'confirmed'; readonly id: string; readonly count: number }
  | {
      readonly kind: 'refused'
      readonly id: string
      readonly reason: Exclude<RefusalReason, 'stale'>
      readonly retryAfterMs: number
    }
  /** The relay does not accept our message's date. The host should date it again and publish it. */
  | { readonly kind: 'stale'; readonly id: string }
  | { readonly kind: 'conduct'; readonly neighbour: string; readonly conduct: Conduct }
  | { readonly kind: 'drop'; readonly reason: string }
  /**
   * Our estimate of the edge's clock is wrong. The host should reconnect, because the relay's
   * welcome carries the correct time.
   */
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
