// The inputs and effects of the gossip machine, which runs in each subscriber of a topic. Times are
// on the host's monotonic clock. An `id` is always the id of a message (`TopicMessage.id`).

import type { Random } from '../../../core/base/machine-interface.ts'
import type { RefusalReason, TopicFrame } from '../frames.ts'
import type { Certificate, Permit, TopicMessage } from '../message.ts'
import type { GossipSettings } from './limits.ts'

export interface GossipOptions {
  readonly settings: GossipSettings
  readonly random: Random
}

/**
 * Identifies the relay as a source or destination. Neighbours are identified by their connection
 * ids.
 */
export const RELAY = 'the relay'

/** Asks the host to verify a certificate. */
interface CertificateCheck {
  readonly kind: 'checkCertificate'
  readonly from: string
  readonly certificate: Certificate
}

/** Asks the host to verify a message with its publisher's certificate, and to decode it. */
export interface MessageCheck {
  readonly kind: 'checkMessage'
  readonly from: string
  readonly certificate: Certificate
  readonly message: TopicMessage
  /** True if we should forward the message to all neighbours, because the relay may lack it. */
  readonly isFlooded: boolean
}

export type SignatureCheck = CertificateCheck | MessageCheck

/** Asks the host to verify that the edge has issued this permit to the client that has shown it. */
export interface PermitCheck {
  readonly kind: 'checkPermit'
  /** The client's connection id. */
  readonly from: string
  readonly peer: string
  readonly permit: Permit
}

/**
 * A `forged` message or certificate has a wrong signature, and counts against the neighbour that
 * sent it. An `unacceptable` one is authentic but fails another check, such as the application's
 * schema. A `duplicate` was not verified, because the machine had already seen a message with its
 * id.
 */
export type Verdict = 'valid' | 'unacceptable' | 'forged' | 'duplicate'

export type GossipInput =
  /** Frames have arrived from the relay or from a neighbour. */
  | { readonly kind: 'frames'; readonly from: string; readonly frames: readonly TopicFrame[] }
  /** A peer has been linked to us. `neighbour` is its connection id, and `peer` its peer id. */
  | { readonly kind: 'linked'; readonly neighbour: string; readonly peer: string }
  | { readonly kind: 'unlinked'; readonly neighbour: string }
  /** The relay's socket has closed. */
  | { readonly kind: 'relayLost' }
  /** The relay answered the ping that we sent at this time. */
  | { readonly kind: 'pong'; readonly pingedAtMs: number }
  /** The client has switched to another edge. */
  | { readonly kind: 'edgeSwitched' }
  /**
   * Reports whether we pass on the messages of others. Peers with limited resources, such as
   * phones, do not.
   */
  | { readonly kind: 'forwardingChanged'; readonly isForwarder: boolean }
  /** Sends a message that the host has signed. */
  | {
      readonly kind: 'publish'
      readonly certificate: Certificate
      readonly message: TopicMessage
    }
  /** Collects this many confirmations for a message that the relay has accepted. */
  | { readonly kind: 'collectConfirmations'; readonly id: string; readonly needed: number }
  /** The application has stopped waiting for this message to be sent. */
  | { readonly kind: 'cancel'; readonly id: string }
  /**
   * The result of a `SignatureCheck`. The host must dispatch results in the order in which the
   * checks were requested. `value` is the decoded message, which the machine passes on in the
   * `deliver` effect.
   */
  | {
      readonly kind: 'checked'
      readonly check: SignatureCheck
      readonly verdict: Verdict
      readonly value?: unknown
    }
  | { readonly kind: 'permitChecked'; readonly check: PermitCheck; readonly isValid: boolean }
  | { readonly kind: 'wake' }

/** A neighbour has `delivered` a message that we requested, left it `undelivered`, or forged it. */
export type Conduct = 'delivered' | 'undelivered' | 'forged'

/** Asks the host to pass a verified message to the application. */
export interface DeliverEffect {
  readonly kind: 'deliver'
  readonly value: unknown
  readonly certificate: Certificate
  readonly message: TopicMessage
  readonly from: string
}

/** The relay refused our message for good. A `stale` refusal leads to `signAgain` instead. */
export interface PublishRefusal {
  readonly kind: 'refused'
  readonly id: string
  readonly reason: Exclude<RefusalReason, 'stale'>
  readonly retryAfterMs: number
  /** True if a neighbour, or the relay on an earlier socket, may have got the message before. */
  readonly mayHaveArrived: boolean
}

/** What has become of a message that we have published. */
export type PublishOutcome =
  /** The relay accepted our message. */
  | { readonly kind: 'accepted'; readonly id: string }
  /** Another peer has confirmed our message. `count` peers have done so by now. */
  | { readonly kind: 'confirmed'; readonly id: string; readonly count: number }
  | PublishRefusal

export type GossipEffect =
  | SignatureCheck
  | PermitCheck
  | { readonly kind: 'send'; readonly to: string; readonly frames: readonly TopicFrame[] }
  | DeliverEffect
  /** We may have missed some messages. */
  | { readonly kind: 'missed' }
  | PublishOutcome
  /**
   * The relay does not accept our message's timestamp. The host should sign it with a new one, and
   * publish it again.
   */
  | { readonly kind: 'signAgain'; readonly id: string }
  /** Add this conduct to the neighbour's score, so that the host can replace bad neighbours. */
  | { readonly kind: 'rateNeighbour'; readonly neighbour: string; readonly conduct: Conduct }
  /** Count a dropped frame in the metrics. */
  | { readonly kind: 'drop'; readonly reason: string }
  /**
   * Our estimate of the edge's clock is wrong. The host should reconnect, because the relay's first
   * frame on a socket carries the correct time.
   */
  | { readonly kind: 'reconnect' }

export type Emit = (effect: GossipEffect) => void
