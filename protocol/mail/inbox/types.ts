// The stored records, inputs and effects of the inbox machine.

import type { Priority } from '../../core/base/containers/priority-queue.ts'
import type { PeerId } from '../../core/identity/peer-id.ts'
import type { Acknowledgement, Part, StatusRange } from '../envelope-content.ts'

export interface InboxSequence {
  /** The sender's identity. */
  readonly from: PeerId
  readonly id: string
  /** The sender's device, which gets the acknowledgements. */
  device: PeerId
  /** Lets us write to that device's mailbox without a proof of work, if the sender included it. */
  accessKey: Uint8Array | undefined
  /** The key that encrypts mailed acknowledgements, which came with the sender's messages. */
  ackKey: string
  /** The highest message number that has arrived, even if that message is still incomplete. */
  highestSeenNumber: number
  /** When a part last arrived, by the wall clock. An idle sequence is eventually forgotten. */
  lastArrivalDateMs: number
  /** Counts the changes of the sequence, and so identifies an acknowledgement. */
  revision: number
  /** True until the sender's mailbox has stored the acknowledgement of this revision. */
  isAckOwed: boolean
  /** What became of each message, as ranges of numbers. */
  ranges: readonly StatusRange[]
}

/** A part that waits for the rest of its message, or for an earlier message. */
export interface HeldPart {
  readonly from: PeerId
  readonly part: Part
  /** When the mailbox stored it, by the edge's clock. */
  readonly storedAtMs: number
}

/** A complete message that the application has not handled yet. */
export interface InboxMessage {
  readonly from: PeerId
  readonly sequenceId: string
  readonly number: number
  readonly id: string
  readonly priority: Priority
  /** When the mailbox stored the last of its parts. */
  readonly storedAtMs: number
  readonly data: Uint8Array
}

/** A part that has just been decrypted. */
export interface Arrival {
  readonly from: PeerId
  /** The sender's device and the key to its mailbox, as in `InboxSequence`. */
  readonly device: PeerId
  readonly accessKey: Uint8Array | undefined
  readonly part: Part
  readonly storedAtMs: number
  /** True if the application has blocked the sender. */
  readonly isBlocked: boolean
}

/** Answers `sendAck`, whether or not the attempt has succeeded. */
export interface AckAttemptEnded {
  readonly kind: 'ackAttemptEnded'
  readonly from: PeerId
  readonly sequenceId: string
  readonly revision: number
  /** `done` if the sender's mailbox has stored the acknowledgement, or is gone for good. */
  readonly outcome: AckOutcome
}

/** `outage` means that the edge fails, or is out of reach or of quota. That can end at any time. */
export type AckOutcome = 'done' | 'outage' | 'failed'

export type InboxInput =
  | { readonly kind: 'arrived'; readonly arrivals: readonly Arrival[] }
  /** The application is done with a message. */
  | {
      readonly kind: 'finished'
      readonly message: InboxMessage
      readonly status: 'handled' | 'refused'
    }
  /** The application listens for mail, but not on this message's channel. */
  | { readonly kind: 'unclaimed'; readonly message: InboxMessage }
  | AckAttemptEnded
  /** Mails the pending acknowledgements now, because the network is back or the page may close. */
  | { readonly kind: 'flush' }
  | { readonly kind: 'wake' }

type StorageEffect =
  | { readonly kind: 'saveSequence'; readonly key: string; readonly value: InboxSequence }
  | { readonly kind: 'savePart'; readonly key: string; readonly value: HeldPart }
  | { readonly kind: 'saveMessage'; readonly key: string; readonly value: InboxMessage }
  | { readonly kind: 'deleteSequence' | 'deletePart' | 'deleteMessage'; readonly key: string }

/** These may become visible only once the storage effects of the same input are committed. */
type OutwardEffect =
  /** Pass the message to the application, and answer with `finished` or `unclaimed`. */
  | { readonly kind: 'deliver'; readonly message: InboxMessage }
  /** The inbox is full. Refuse this message, unless a listener has taken it by now. */
  | { readonly kind: 'evict'; readonly message: InboxMessage }
  /** Put the acknowledgement into the sender's mailbox. */
  | {
      readonly kind: 'sendAck'
      readonly sequence: InboxSequence
      readonly acknowledgement: Acknowledgement
    }
  /**
   * Count a discarded part in the client's statistics. Either too many parts were waiting
   * (`too-much-held`), or the application has blocked its sender (`stranger`).
   */
  | { readonly kind: 'dropped'; readonly reason: 'too-much-held' | 'stranger' }

export type InboxEffect = StorageEffect | OutwardEffect

export interface StoredInbox {
  readonly sequences: readonly InboxSequence[]
  readonly parts: readonly HeldPart[]
  readonly messages: readonly InboxMessage[]
}

// ---- keys ---------------------------------------------------------------------------------------
// Each record's key, in memory and in storage, begins with the sender, so that one peer cannot
// disturb the records of another.

/** Identifies a message by its number in one of its sender's sequences of messages. */
interface MessagePosition {
  readonly sequenceId: string
  readonly number: number
}

export function sequenceKey(from: PeerId, sequenceId: string): string {
  return `${from}.${sequenceId}`
}

export function messageKey(from: PeerId, { sequenceId, number }: MessagePosition): string {
  return `${sequenceKey(from, sequenceId)}.${number}`
}

export function partKeyAt(from: PeerId, position: MessagePosition, index: number): string {
  return `${messageKey(from, position)}/${index}`
}

export function partKey({ from, part }: HeldPart): string {
  return partKeyAt(from, part.header, part.index)
}
