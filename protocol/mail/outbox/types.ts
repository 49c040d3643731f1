// The stored records, inputs and effects of the outbox machine.
//
// The messages to one identity at one priority form a *sequence*, in which they are numbered. They
// reach each of that identity's devices over a *link* (a live connection), or by a *put*, which is
// a request that stores them in the device's mailbox.

import type { ErrorCode, ErrorReason } from '../../core/base/errors.ts'
import type { Random, ToWallClock } from '../../core/base/machine-interface.ts'
import type { Priority } from '../../core/base/priority-queue.ts'
import type { PeerId } from '../../core/identity/peer-id.ts'
import type { Acknowledgement } from '../acknowledgement.ts'
import type { MessageHeader, Path } from '../envelope-content.ts'

export type ReceiptState = 'delivered' | 'handled' | 'failed' | 'expired'

export interface Failure {
  readonly code: ErrorCode
  readonly reason?: ErrorReason | undefined
  readonly message: string
  readonly hint?: string | undefined
}

// ---- stored records -----------------------------------------------------------------------------

/** Describes a message. Its content, the *plaintext*, is stored by the host. */
export interface NewMessage {
  readonly id: string
  readonly to: PeerId
  /** Set if the application addressed a user instead of a peer. */
  readonly userId: string | undefined
  readonly channel: string
  readonly priority: Priority
  readonly expiresAtMs: number
  /** If the recipient has no device, the message waits at the edge instead of failing. */
  readonly keepForNextLogin: boolean
  /** The size of the plaintext. */
  readonly bytes: number
}

export type MessageState =
  /** It has not reached the recipient's mailboxes yet. */
  | 'queued'
  /** It is in the mailboxes. */
  | 'sent'
  /** A device has acknowledged it. */
  | 'delivered'
  /** The recipient's application has handled or refused it. */
  | 'finished'

export interface OutboxMessage extends NewMessage {
  readonly number: number
  state: MessageState
  /** False once no device needs the message any more, and its plaintext has been erased. */
  hasPlaintext: boolean
}

/** Returns true if a device has acknowledged the message. */
export function isConfirmed({ state }: OutboxMessage): boolean {
  return state === 'delivered' || state === 'finished'
}

/** How far a sequence has got at one device. */
export interface DeviceCursor {
  readonly id: PeerId
  /** The device's mailbox has accepted the messages up to this number. */
  stored: number
  /** The device itself has acknowledged the messages up to this number. */
  acknowledged: number
  /** When to put the messages again, if the mailbox will delete them before they expire. */
  repeatAtMs: number | undefined
}

/** The secret with which one device encrypts its acknowledgements of a sequence. */
export interface AckKey {
  readonly key: string
  readonly device: PeerId
  /** The last message that was sent with this key. The key cannot acknowledge later ones. */
  through: number
  /** A retired key is sent with no new messages. */
  isRetired: boolean
}

/** What we know about the edge's list of the recipient's devices. */
export interface DeviceListRecord {
  /** Undefined while the edge has listed no device. */
  listVersion: string | undefined
  /** When the edge last confirmed that our list is current. */
  listedAtMs: number
  /**
   * The number of the newest message at that time. A later message keeps its plaintext even if all
   * known devices have acknowledged it, because the recipient may have added a device since.
   */
  listedThrough: number
}

export interface SequenceRecord extends DeviceListRecord {
  readonly id: string
  readonly to: PeerId
  readonly priority: Priority
  /** The number of the newest message, and when it was added. */
  readonly lastNumber: number
  readonly usedAtMs: number
  readonly keys: readonly AckKey[]
  readonly devices: readonly DeviceCursor[]
}

// ---- inputs -------------------------------------------------------------------------------------

/** The edge's list of a recipient's devices. */
export interface Listing {
  readonly devices: readonly PeerId[]
  readonly version: string | undefined
  /** Tells a user who has signed out everywhere from one whose first mailbox has yet to open. */
  readonly hadDevices: boolean
}

export type PutOutcome =
  /** The mailbox has the messages up to the number `through`. */
  | { readonly kind: 'stored'; readonly through: number; readonly repeatAtMs?: number | undefined }
  /** Our list of devices may be out of date, and must be fetched again. */
  | { readonly kind: 'devicesChanged' }
  /** The mailbox has stored nothing, and asks us to wait. */
  | { readonly kind: 'rateLimited'; readonly retryAfterMs: number }
  /** The request has failed, so we cannot tell whether the mailbox has stored the messages. */
  | { readonly kind: 'requestFailed'; readonly retryAfterMs: number }
  /** The mailbox does not take the messages, and trying again soon will not help. */
  | { readonly kind: 'refused'; readonly failure: Failure }

/** Answers `fetchDevices`. */
export interface DevicesFetched {
  readonly kind: 'devicesFetched'
  readonly sequenceId: string
  /** Undefined if the edge could not be reached. */
  readonly listing: Listing | undefined
}

/** Answers `put`. */
export interface PutEnded {
  readonly kind: 'putEnded'
  readonly sequenceId: string
  readonly device: PeerId
  readonly outcome: PutOutcome
}

/** A device has reported what became of a sequence's messages. */
export interface AckReceived extends Acknowledgement {
  readonly kind: 'ackReceived'
  readonly ackKey: string
  readonly via: Path
}

/** News about one device, which concerns every sequence to its identity. */
export interface DeviceInput {
  readonly kind:
    | 'linkOpened'
    | 'linkClosed'
    /** A batch could not be sent on the device's link. */
    | 'linkFailed'
    /** The device has written to us for the first time. */
    | 'deviceDiscovered'
    /** The device could not decrypt what we sent, or its mailbox was emptied. */
    | 'resendNeeded'
  readonly to: PeerId
  readonly device: PeerId
}

export type OutboxInput =
  | DevicesFetched
  | PutEnded
  | AckReceived
  | DeviceInput
  | { readonly kind: 'add'; readonly message: NewMessage }
  | { readonly kind: 'cancel'; readonly id: string }
  /** A user has a new identity. Only mail that has not left yet follows the user there. */
  | {
      readonly kind: 'identityReplaced'
      readonly userId: string
      readonly former: PeerId
      readonly to: PeerId
    }
  /** Fails the queued messages to one identity, or to all if `to` is missing. */
  | { readonly kind: 'failQueued'; readonly to?: PeerId; readonly failure: Failure }
  /** Answers `fetchAcks`. It is incomplete if our mailbox could not be read to its end. */
  | { readonly kind: 'acksFetched'; readonly isComplete: boolean }
  /** Our own mailbox is new or was emptied, so acknowledgements may have been lost. */
  | { readonly kind: 'mailboxEmptied' }
  /** Ends all backoffs, because the edge may be reachable again. */
  | { readonly kind: 'networkChanged' }
  | { readonly kind: 'wake' }

// ---- effects ------------------------------------------------------------------------------------

/** Messages for one device, in order. */
export interface Batch {
  readonly to: PeerId
  readonly device: PeerId
  readonly sequenceId: string
  /** If set, the edge refuses the put unless its list of devices still has this version. */
  readonly listVersion: string | undefined
  readonly userId: string | undefined
  readonly headers: readonly MessageHeader[]
}

/** The host must commit the changes of an input before any of its other effects becomes visible. */
export type OutboxEffect =
  | { readonly kind: 'saveMessage'; readonly message: OutboxMessage }
  | { readonly kind: 'saveSequence'; readonly record: SequenceRecord }
  | { readonly kind: 'erasePlaintext' | 'deleteMessage' | 'deleteSequence'; readonly id: string }
  /** Ask the edge for the recipient's devices. */
  | {
      readonly kind: 'fetchDevices'
      readonly sequenceId: string
      readonly to: PeerId
      readonly userId: string | undefined
    }
  | { readonly kind: 'put' | 'sendByLink'; readonly batch: Batch }
  /** Read our own mailbox, and pass on the acknowledgements that are waiting in it. */
  | { readonly kind: 'fetchAcks' }
  /** The message is no longer queued, so the application's `send()` can resolve. */
  | { readonly kind: 'resolveSend'; readonly id: string; readonly via: Path }
  /** Tell the application what has become of the message. */
  | {
      readonly kind: 'receipt'
      readonly message: NewMessage
      readonly state: ReceiptState
      readonly failure?: Failure
    }

export interface OutboxOptions {
  readonly random: Random
  /** Returns this many unpredictable bytes, in base64url. */
  readonly newSecret: (bytes: number) => string
  /** Stored times are dates by the edge's clock, whereas retries run on the machine's own time. */
  readonly dateMs: ToWallClock
}
