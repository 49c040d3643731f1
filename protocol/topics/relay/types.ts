// The inputs and effects of the relay machine.

import type { Region } from '../../core/edge/regions.ts'
import type { RefusalCode } from '../../core/wire/frame-registry.ts'
import type { TopicFrame } from '../frames.ts'
import type { Speaker, TopicMessage } from '../message.ts'
import type { LogSnapshot } from './replay-log.ts'
import type { StoredTree, Tally } from './tree.ts'

/** A subscriber that the Worker has admitted. */
export interface Newcomer {
  readonly peer: string
  /** Its connection id. */
  readonly tab: string
  readonly region: Region | ''
  /** The pass that the Worker gave it just now, or nothing. */
  readonly pass: string
  /** Set after a redirect. Without it, an object other than the root was found in the Worker's cache. */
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
  readonly tab: string
  readonly region: Region | ''
  /** A keyed hash of its address, or its peer id where addresses are not limited. */
  readonly address: string
  readonly joinedAtMs: number
  paidUntilMs: number
  /** Its own verified speaker, so that the object knows it after hibernation. */
  speaker?: Speaker
  /** One socket of each object carries the newest part of the replay log through hibernation. */
  log?: LogSnapshot
  /** The same socket carries speakers of the log whose publishers have no socket here, as far as there is room. */
  absentSpeakers?: readonly Speaker[]
}

/** A call from one relay object to another. */
export interface RelayCall extends Tally {
  readonly from: string
  readonly messages: readonly TopicMessage[]
  /** The speakers of these messages. Objects forget speakers when they sleep, and store none. */
  readonly speakers: readonly Speaker[]
  /** The caller has room for all subscribers of this child. */
  readonly mustMerge?: boolean
  /** For a child that gets its first subscriber, who may be reconnecting: the caller's replay log. */
  readonly log?: LogSnapshot | undefined
  /** Earlier messages did not reach the called object, nor those that it passes messages on to. */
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
  /** Answers `verify`. The host gives no further frame of that socket before it. */
  | {
      readonly kind: 'verified'
      readonly socket: Socket
      readonly speaker: Speaker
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
  /** Verify the message, or else the speaker. Close the socket if it is forged. */
  | {
      readonly kind: 'verify'
      readonly socket: Socket
      readonly speaker: Speaker
      readonly message?: TopicMessage
    }
  /** Send the subscriber two of `count` groups. */
  | { readonly kind: 'sendGroups'; readonly socket: Socket; readonly peer: string; readonly count: number }
  | { readonly kind: 'call'; readonly to: string; readonly call: RelayCall }
  | { readonly kind: 'save'; readonly socket: Socket; readonly subscriber: Subscriber }
  | { readonly kind: 'store'; readonly stored: StoredTree | undefined }
  | { readonly kind: 'close'; readonly socket: Socket; readonly code: RefusalCode }
