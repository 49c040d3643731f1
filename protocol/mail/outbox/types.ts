// The stored records, inputs, effects and failures of the outbox machine.
//
// `to` is always the recipient's identity, and `device` one of its devices. Both have ids of the
// type `PeerId`. Stored times are wall-clock times, by the edge's clock.

import type { Priority } from '../../core/base/containers/priority-queue.ts'
import type { ErrorCode, ErrorReason } from '../../core/base/errors.ts'
import type { Random, ToWallClock } from '../../core/base/machine-interface.ts'
import { MIB } from '../../core/base/units.ts'
import type { PeerId } from '../../core/identity/peer-id.ts'
import type { Acknowledgement, MessageHeader } from '../envelope-content.ts'

/**
 * The outbox can fill five mailboxes of the default size. At either limit it drops messages that
 * have been delivered to one device, and if there are none, `send()` fails with `queue-full`.
 */
export const OUTBOX_MESSAGES_MAX = 50_000
export const OUTBOX_BYTES_MAX = 256 * MIB

/**
 * What the application is told about a message. `delivered` and `handled` report progress. A
 * message has `failed` if it could not be sent or every device has refused it. It has `expired` if
 * we have given up waiting for an answer, so it may nevertheless have arrived.
 */
export type ReceiptState = 'delivered' | 'handled' | 'failed' | 'expired'

export interface Failure {
  readonly code: ErrorCode
  readonly reason?: ErrorReason | undefined
  readonly message: string
  readonly hint?: string | undefined
}

// ---- stored records -----------------------------------------------------------------------------

/** Describes a message. Its content, the plaintext, is stored outside the machine. */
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
  /** It is in the mailboxes, or has reached only devices that refused it. */
  | 'sent'
  /** A device has acknowledged it. */
  | 'delivered'
  /** The application on one of the devices has handled it. */
  | 'handled'

export interface OutboxMessage extends NewMessage {
  /** Its position in its sequence. */
  readonly number: number
  state: MessageState
  /** False once no device needs the message any more, and its plaintext has been erased. */
  hasPlaintext: boolean
  /** The devices that have refused it. Another device may still handle it. */
  refusedBy: readonly PeerId[]
}

export function hasBeenDelivered({ state }: OutboxMessage): boolean {
  return state === 'delivered' || state === 'handled'
}

/** How far a sequence has got at one device. */
export interface DeviceProgressRecord {
  readonly id: PeerId
  /** The number of the last message that the device's mailbox has accepted. */
  readonly storedThrough: number
  /** The number of the last message that the device itself has acknowledged. */
  readonly acknowledgedThrough: number
  /** A mailbox keeps mail for a limited time. If a message lives longer, we put it again then. */
  readonly repeatDateMs: number | undefined
}

export interface AckKey {
  /** Random bytes, in base64url. */
  readonly secret: string
  readonly device: PeerId
  confirmsThrough: number
  /** A retired key is sent with no new messages. */
  isRetired: boolean
}

export interface DeviceListRecord {
  /** Undefined while the edge has listed no device. */
  listVersion: string | undefined
  /** When the edge last told us that our list is current. */
  listedDateMs: number
  /** The number of our newest message at that time. Later ones may need devices that we lack. */
  listedThrough: number
}

export interface SequenceRecord extends DeviceListRecord {
  readonly id: string
  readonly to: PeerId
  readonly priority: Priority
  /** The number of the newest message. */
  readonly lastNumber: number
  readonly lastAddedDateMs: number
  readonly keys: readonly AckKey[]
  readonly devices: readonly DeviceProgressRecord[]
}

// ---- inputs -------------------------------------------------------------------------------------

/** The edge's list of a recipient's devices. */
export interface Listing {
  readonly devices: readonly PeerId[]
  readonly version: string | undefined
  /** False if the recipient's first mailbox may be about to open, which is worth waiting for. */
  readonly hadDevices: boolean
}

export type PutOutcome =
  /** The mailbox has the messages up to the number `through`. */
  | {
      readonly kind: 'stored'
      readonly through: number
      readonly repeatDateMs?: number | undefined
      /** The recipient has reported unreadable envelopes since we fetched its list of devices. */
      readonly hasNewUnreadable?: boolean
    }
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
}

/** News about one device, which concerns every sequence to its identity. */
export interface DeviceInput {
  readonly kind: /** The device has written to us for the first time. */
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
  /** A user has replaced the identity `former` with `to`. Only unsent mail follows the user. */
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
  readonly headers: readonly MessageHeader[]
}

type StorageEffect =
  | { readonly kind: 'saveMessage'; readonly message: OutboxMessage }
  | { readonly kind: 'saveSequence'; readonly record: SequenceRecord }
  | { readonly kind: 'erasePlaintext' | 'deleteMessage' | 'deleteSequence'; readonly id: string }

/** These may become visible only once the storage effects of the same input are committed. */
type OutwardEffect =
  /** Ask the edge for the recipient's devices. */
  | {
      readonly kind: 'fetchDevices'
      readonly sequenceId: string
      readonly to: PeerId
      readonly userId: string | undefined
    }
  | { readonly kind: 'put'; readonly batch: Batch }
  /** Read our own mailbox, and pass on the acknowledgements that are waiting in it. */
  | { readonly kind: 'fetchAcks' }
  /** The message is no longer queued, so the application's `send()` can resolve. */
  | { readonly kind: 'resolveSend'; readonly id: string }
  /** Tell the application what has become of the message. */
  | {
      readonly kind: 'receipt'
      readonly message: NewMessage
      readonly state: ReceiptState
      readonly failure?: Failure
    }

export type OutboxEffect = StorageEffect | OutwardEffect

export interface OutboxOptions {
  readonly random: Random
  /** Returns this many unpredictable bytes, in base64url. */
  readonly newSecret: (bytes: number) => string
  /** Converts the machine's monotonic time to the time by the edge's clock. */
  readonly toDateMs: ToWallClock
}

// ---- failures, as the application sees them -----------------------------------------------------

export const OUTBOX_FULL: Failure = {
  code: 'queue-full',
  message: `the outbox is full (${OUTBOX_MESSAGES_MAX} messages, or ${OUTBOX_BYTES_MAX} bytes)`,
}

export const EXPIRED: Failure = {
  code: 'timeout',
  message: 'the message expired (`ttlMs`) before the peer or its mailbox could be reached',
}

/** An acknowledgement does not say why the recipient has refused a message. */
export const REFUSED: Failure = {
  code: 'declined',
  message: "the recipient refused the message, for example because of the channel's schema",
}

export function noMailbox(peer: PeerId): Failure {
  return {
    code: 'peer-unreachable',
    message: `the peer is in no room with this client, and has no mailbox (${peer})`,
  }
}

export function signedOut(peer: PeerId): Failure {
  return {
    code: 'peer-unreachable',
    message: `all devices of ${peer} have signed out, been removed, or never opened mail`,
    hint: 'The message was not sent. To let it wait at the edge, send it with `keepForNextLogin: true`.',
  }
}
