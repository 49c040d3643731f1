// The stored records, inputs and effects of the inbox machine.
//
// A *stream* is the numbered messages from one sender at one priority. A large message travels in
// several *parts*. A *link* is a live connection to the sender, which bypasses the mailbox.

import type { Priority } from '../../core/base/priority-queue.ts'
import type { PeerId } from '../../core/identity/peer-id.ts'
import type { Acknowledgement, Run } from '../acknowledgement.ts'
import type { Part, Path } from '../envelope-content.ts'

export interface InboxStream {
  readonly from: PeerId
  readonly id: string
  /** The device that gets the acknowledgements, and the key to its mailbox. */
  device: PeerId
  accessKey: Uint8Array | undefined
  /** The key that encrypts mailed acknowledgements, which came with the sender's messages. */
  ackKey: string
  /** The highest number that has arrived, whether or not it could be accepted. */
  newest: number
  usedAtMs: number
  /** Counts the changes of the stream, and so identifies an acknowledgement. */
  revision: number
  /** True until the sender or its mailbox has stored the acknowledgement of this revision. */
  isAckOwed: boolean
  /** What became of each message, as ranges of numbers. */
  runs: readonly Run[]
}

/** A part that waits for the rest of its message, or for an earlier message. */
export interface HeldPart {
  readonly from: PeerId
  readonly via: Path
  readonly part: Part
  /** When the mailbox stored it, by the edge's clock. A part from a link has no such time. */
  readonly storedAtMs: number | undefined
}

/** A complete message that the application has not handled yet. */
export interface InboxMessage {
  readonly from: PeerId
  readonly stream: string
  readonly number: number
  readonly id: string
  readonly priority: Priority
  readonly via: Path
  /** When the mailbox stored the last of its parts, if they all came from there. */
  readonly storedAtMs: number | undefined
  readonly data: Uint8Array
}

/** A part that has just been decrypted, or has come over a link. */
export interface Arrival
  extends Omit<HeldPart, 'storedAtMs'>,
    Pick<InboxStream, 'device' | 'accessKey'> {
  readonly storedAtMs?: number
  /** True if the application has blocked the sender. */
  readonly isBlocked: boolean
}

export type AckOutcome =
  /** The sender or its mailbox has this acknowledgement, or that mailbox is gone for good. */
  | {
      readonly kind: 'ackSettled'
      readonly from: PeerId
      readonly stream: string
      readonly revision: number
    }
  /** Ends a `mailAck`, whether or not it was settled. */
  | { readonly kind: 'ackEnded'; readonly from: PeerId; readonly stream: string }

export type InboxInput =
  | { readonly kind: 'arrived'; readonly arrivals: readonly Arrival[] }
  | {
      readonly kind: 'finished'
      readonly message: InboxMessage
      readonly fate: 'handled' | 'refused'
    }
  /** The application listens for mail, but not on this message's channel. */
  | { readonly kind: 'unheard'; readonly message: InboxMessage }
  | AckOutcome
  /** A link to this sender has opened, which can carry the pending acknowledgements. */
  | { readonly kind: 'linked'; readonly from: PeerId }
  /** Mails the pending acknowledgements now, because the network is back or the page may close. */
  | { readonly kind: 'flush' }
  | { readonly kind: 'wake' }

/** The host must commit the changes of an input before any of its other effects becomes visible. */
export type InboxEffect =
  /** Each of these deletes its record if the value is missing. */
  | { readonly kind: 'saveStream'; readonly key: string; readonly value?: InboxStream }
  | { readonly kind: 'savePart'; readonly key: string; readonly value?: HeldPart }
  | { readonly kind: 'saveMessage'; readonly key: string; readonly value?: InboxMessage }
  /** Pass the message to the application, and answer with `finished` or `unheard`. */
  | { readonly kind: 'deliver'; readonly message: InboxMessage }
  /** Unless a listener has taken the message by now, answer that it has `finished` as `refused`. */
  | { readonly kind: 'withdraw'; readonly message: InboxMessage }
  /** Send the acknowledgement over a link, if there is one, or to the sender's mailbox. */
  | {
      readonly kind: 'linkAck' | 'mailAck'
      readonly stream: InboxStream
      readonly acknowledgement: Acknowledgement
    }
  | { readonly kind: 'dropped'; readonly reason: 'too-much-held' | 'stranger' }

export interface StoredInbox {
  readonly streams: readonly InboxStream[]
  readonly parts: readonly HeldPart[]
  readonly messages: readonly InboxMessage[]
}
