// The inputs and effects of the relay machine, and the calls between relay objects.

import type { Region } from '../../../core/edge/regions.ts'
import type { RefusalCode } from '../../../core/wire/frame-registry.ts'
import type { TopicFrame } from '../frames.ts'
import type { Certificate, TopicMessage } from '../message.ts'
import type { Redirect, SaveTreeEffect, Tally } from './tree.ts'

/** A subscriber that the Worker has admitted. */
export interface NewSubscriber {
  readonly peer: string
  readonly connectionId: string
  /** The subscriber's region, or an empty string if it is unknown. */
  readonly region: Region | ''
  /**
   * A new admission pass, which the subscriber presents when it next connects. Empty if the Worker
   * has not issued one.
   */
  readonly pass: string
  /**
   * The redirect that led the subscriber here. It is absent if the Worker started at the root, or
   * at a node that it had cached.
   */
  readonly redirect?: Redirect | undefined
}

/** What a relay object knows about one of its subscribers. */
export interface Subscriber {
  readonly peer: string
  readonly connectionId: string
  /** An empty string if it is unknown. */
  readonly region: Region | ''
  /** A keyed hash of the subscriber's IP address, or its peer id if per-address limits are off. */
  readonly address: string
  readonly joinedAtMs: number
  /**
   * The socket's rate limit. Each frame moves this time forward, and the socket is closed when it
   * gets too far ahead of the clock.
   */
  paidUntilMs: number
  /** The subscriber's verified certificate, saved here so that it survives hibernation. */
  certificate?: Certificate
}

export interface LogSnapshot {
  readonly completeSinceMs: number
  /** The messages and their arrival times, oldest first, as replay-log.ts encodes them. */
  readonly bytes: Uint8Array
}

/** The part of an object's replay log that survives hibernation. */
export interface LogBackup {
  /** The newest messages. */
  readonly log: LogSnapshot
  /** The certificates of publishers that are no longer connected, as far as they fit. */
  readonly certificates: readonly Certificate[]
}

/** What is saved with a socket. */
export interface RelayAttachment {
  readonly subscriber: Subscriber
  /** This belongs to the whole object, and only one of its sockets carries it. */
  readonly logBackup?: LogBackup
}

/**
 * A call from one relay object to another. It and its reply both carry a `Tally`: the numbers of
 * subscribers and objects, and the `regions` that the sender serves directly.
 */
export interface RelayCall extends Tally {
  readonly from: string
  readonly messages: readonly TopicMessage[]
  /**
   * The certificates of these messages. They are always included, because the receiver may have
   * lost its cache by hibernating.
   */
  readonly certificates: readonly Certificate[]
  /**
   * True if the calling parent has capacity for all subscribers of the called child. The child then
   * disconnects them, so that they reconnect to the parent.
   */
  readonly mustMerge?: boolean
  /**
   * The caller's replay log. It is sent to a child that is getting its first subscriber, because
   * that subscriber may be reconnecting and need a replay.
   */
  readonly log?: LogSnapshot | undefined
  /**
   * True if earlier messages failed to reach the called object. The objects downstream of it have
   * then missed those messages too.
   */
  readonly hasLost?: boolean
}

/** A verified certificate in a relay object's cache. */
export interface CachedCertificate {
  readonly certificate: Certificate
  /** True once the certificate has been sent to our subscribers, along with its first message. */
  isAnnounced: boolean
}

/** A verified message that waits for the next flush. */
export interface QueuedMessage {
  readonly message: TopicMessage
  readonly cached: CachedCertificate
  /** Undefined if one of our own subscribers published the message. */
  readonly origin: Origin | undefined
}

/** Where a message or a loss notice has come from. */
export interface Origin {
  /** The node that has sent it to us. */
  readonly from: string
  /** The regions to which that node has already sent it. */
  readonly regions: readonly string[]
}

/** A certificate, and the socket that has sent it. */
interface SubmittedCertificate<Socket> {
  readonly socket: Socket
  readonly certificate: Certificate
}

/** A message, with the socket that has sent it and the certificate that should verify it. */
interface SubmittedMessage<Socket> extends SubmittedCertificate<Socket> {
  readonly message: TopicMessage
}

export type RelayInput<Socket> =
  /** A subscriber has connected. `outside` is the count from the redirect that led it here. */
  | {
      readonly kind: 'join'
      readonly socket: Socket
      readonly subscriber: Subscriber
      readonly outside?: number | undefined
    }
  /** A socket has closed. The attachment is needed if this event woke the object. */
  | { readonly kind: 'leave'; readonly socket: Socket; readonly attachment?: RelayAttachment }
  /** A frame from a subscriber. `maySend` is false if its access is read-only. */
  | {
      readonly kind: 'frame'
      readonly socket: Socket
      readonly frame: TopicFrame
      readonly maySend: boolean
    }
  /**
   * The results of `verifyCertificate` and `verifyMessage`. The host must hold back that socket's
   * later frames until it has dispatched the result.
   */
  | ({ readonly kind: 'certificateVerified' } & SubmittedCertificate<Socket>)
  | ({ readonly kind: 'messageVerified' } & SubmittedMessage<Socket>)
  /** Another object of this topic has called us. */
  | { readonly kind: 'call'; readonly call: RelayCall }
  /** The result of a `call` effect. `tally` is undefined if both the call and its retry failed. */
  | {
      readonly kind: 'reply'
      readonly from: string
      readonly call: RelayCall
      readonly tally: Tally | undefined
    }
  | { readonly kind: 'wake' }

export type RelayEffect<Socket> =
  | {
      readonly kind: 'write'
      readonly sockets: readonly Socket[]
      readonly frames: readonly TopicFrame[]
    }
  /** Verify a certificate or a message, and close the socket if it is invalid. */
  | ({ readonly kind: 'verifyCertificate' } & SubmittedCertificate<Socket>)
  | ({ readonly kind: 'verifyMessage' } & SubmittedMessage<Socket>)
  /** Assign the subscriber to two of the `count` groups, and send it their names. */
  | {
      readonly kind: 'sendGroups'
      readonly socket: Socket
      readonly peer: string
      readonly count: number
    }
  /** Call another object, and dispatch `reply` with the result. */
  | { readonly kind: 'call'; readonly to: string; readonly call: RelayCall }
  /** Replace what is saved with this socket. */
  | {
      readonly kind: 'saveAttachment'
      readonly socket: Socket
      readonly attachment: RelayAttachment
    }
  | SaveTreeEffect
  | { readonly kind: 'close'; readonly socket: Socket; readonly code: RefusalCode }
