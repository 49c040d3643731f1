
import type { Region } from '../../core/edge/regions.ts'
import type { RefusalCode } from '../../core/wire/frame-registry.ts'
import type { TopicFrame } from '../frames.ts'
import type { PublisherKey, TopicMessage } from '../message.ts'
import type { LogSnapshot } from './replay-log.ts'
import type { StoredTree, Tally } from './tree.ts'

/** A subscriber that the Worker has admitted. */
export interface Newcomer {
  readonly peer: string
  readonly connectionId: string
  readonly region: Region | ''
  /** The pass that the Worker has just issued to this subscriber, or an empty string. */
  readonly pass: string
  /**
   * Set after a redirect. If it is absent at a node other than the root, the Worker took that node from its
   * cache.
   */
  readonly redirect?: Redirect | undefined
}

export interface Redirect {
  readonly node: string
  /** Subscribers outside that node. Undefined if the Worker must begin again at the root. */
  readonly outside?: number
}

/** The attachment of a socket. */
export interface Subscriber {
  readonly peer: string
  readonly connectionId: string
  readonly region: Region | ''
  /** A keyed hash of the subscriber's IP address, or its peer id if per-address limits are off. */
  readonly address: string
  readonly joinedAtMs: number
  paidUntilMs: number
  /** The subscriber's verified publisher key, saved here so that it survives hibernation. */
  publisherKey?: PublisherKey
  /** One socket of each object carries the newest part of the replay log through hibernation. */
  log?: LogSnapshot
  /** The same socket also holds the keys of logged publishers that have no socket here, as far as they fit. */
  absentPublisherKeys?: readonly PublisherKey[]
}

/** A call from one relay object to another. */
export interface RelayCall extends Tally {
  readonly from: string
  readonly messages: readonly TopicMessage[]
  /**
   * The publisher keys of these messages. They are always included, because the receiver may have lost its
   * cache by hibernating.
   */
  readonly publisherKeys: readonly PublisherKey[]
  /** The caller has room for all subscribers of this child. */
  readonly mustMerge?: boolean
  /**
   * The caller's replay log. It is sent to a child that is getting its first subscriber, who may be
   * reconnecting.
   */
  readonly log?: LogSnapshot | undefined
  /** True if earlier messages failed to reach the called object, and therefore the objects behind it. */
  readonly hasLost?: boolean
}

export type RelayInput<Socket> =
  | {
      readonly kind: 'join'
      readonly socket: Socket
      readonly subscriber: Subscriber
      readonly outside?: number | undefined
    }
  | { readonly kind: 'leave'; readonly socket: Socket; readonly attachment?: Subscriber }
  | { readonly kind: 'frame'; readonly socket: Socket; readonly frame: TopicFrame; readonly maySend: boolean }
  /**
   * The result of a `verify` effect. The host must hold back that socket's later frames until it has
   * dispatched this.
   */
  | {
      readonly kind: 'verified'
      readonly socket: Socket
      readonly publisherKey: PublisherKey
      readonly message?: TopicMessage | undefined
    }
  | { readonly kind: 'call'; readonly call: RelayCall }
  /** `tally` is undefined if the call failed twice. */
  | {
      readonly kind: 'reply'
      readonly from: string
      readonly call: RelayCall
      readonly tally: Tally | undefined
    }
  | { readonly kind: 'wake' }

export type RelayEffect<Socket> =
  | { readonly kind: 'write'; readonly sockets: readonly Socket[]; readonly frames: readonly TopicFrame[] }
  /**
   * Verify `message`, or the publisher key if there is no message. Close the socket if the signature is
   * invalid.
   */
  | {
      readonly kind: 'verify'
      readonly socket: Socket
      readonly publisherKey: PublisherKey
      readonly message?: TopicMessage
    }
  /** Send the subscriber two of `count` groups. */
  | { readonly kind: 'sendGroups'; readonly socket: Socket; readonly peer: string; readonly count: number }
  | { readonly kind: 'call'; readonly to: string; readonly call: RelayCall }
  | { readonly kind: 'save'; readonly socket: Socket; readonly subscriber: Subscriber }
  | { readonly kind: 'store'; readonly stored: StoredTree | undefined }
  | { readonly kind: 'close'; readonly socket: Socket; readonly code: RefusalCode }
