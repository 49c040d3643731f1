// The stored records, inputs and effects of the outbox machine.
//
// A *stream* is the numbered messages to one identity at one priority. They reach each of its
// devices over a *link* (a live connection), or by a *put* into that device's mailbox.

import type { ErrorCode, ErrorReason } from '../../core/base/errors.ts'
import type { Random, ToWallClock } from '../../core/base/machine-interface.ts'
import type { Priority } from '../../core/base/priority-queue.ts'
import type { PeerId } from '../../core/identity/peer-id.ts'
import type { Acknowledgement } from '../acknowledgement.ts'
import type { Heading, Path } from '../envelope-content.ts'

/** Stands for an unknown list of devices. The edge then has no version to check a put against. */
export const NO_LIST_VERSION = ''

export type ReceiptState = 'delivered' | 'handled' | 'failed' | 'expired'

export interface Failure {
  readonly code: ErrorCode
  readonly reason?: ErrorReason | undefined
  readonly message: string
  readonly hint?: string | undefined
}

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
  /** The size of the plaintext, which the host stores. It is 0 once that has been erased. */
  bytes: number
}

export interface OutboxMessage extends NewMessage {
  readonly number: number
  /** A `sent` message is in the mailboxes. A `finished` one has had its last receipt. */
  state: 'queued' | 'sent' | 'delivered' | 'finished'
}

/** Returns true if a device has acknowledged the message. */
export function isConfirmed({ state }: OutboxMessage): boolean {
  return state === 'delivered' || state === 'finished'
}

export function hasPlaintext({ bytes }: OutboxMessage): boolean {
  return bytes > 0
}

/**
 * A user who has signed out everywhere has no devices. The user's own peer id then stands for the
 * device on which the user logs in next. No real device has that id.
 */
export function nextLoginDevice(to: PeerId): PeerId {
  return to
}

/** How far a stream has got at one device. Both numbers are cumulative. */
export interface DeviceCursor {
  /** The device's id, or `nextLoginDevice(to)`. */
  readonly id: PeerId
  /** The last message that the device's mailbox has accepted. */
  stored: number
  /** The last message that the device itself has acknowledged. */
  acknowledged: number
  /**
   * Set if the mailbox will delete a stored envelope before its message expires. On this date we
   * put the unacknowledged messages again.
   */
  repeatAtMs: number | undefined
}

/** The secret with which one device encrypts its acknowledgements of a stream. */
export interface AckKey {
  readonly key: string
  readonly device: PeerId
  /** The last message that was sent with this key. The key cannot acknowledge later ones. */
  through: number
  /** A retired key still confirms the messages up to `through`, but is sent with no new ones. */
  isRetired: boolean
}

export interface StreamRecord {
  readonly id: string
  readonly to: PeerId
  readonly priority: Priority
  lastNumber: number
  /** When the last message was added. */
  usedAtMs: number
  /** The version of the recipient's device list, or `NO_LIST_VERSION` while we know no device. */
  listVersion: string
  /** When the edge last confirmed that list. */
  listedAtMs: number
  /**
   * The last message that was added before the edge confirmed the list of devices. Only up to here
   * do we know every device that must get a message. For later ones, our list may lack one.
   */
  listedThrough: number
  keys: readonly AckKey[]
  readonly devices: readonly DeviceCursor[]
}

/** The edge's list of a recipient's devices. */
export interface Listing {
  readonly devices: readonly PeerId[]
  readonly version: string
  /**
   * Explains an empty list: true if the user has signed out everywhere, and false if its first
   * mailbox may be about to open.
   */
  readonly hadDevices: boolean
}

export type PutOutcome =
  /** The mailbox has the messages up to this one. */
  | { readonly kind: 'stored'; readonly through: number; readonly repeatAtMs?: number | undefined }
  /** The device list has changed or may have, and must be fetched again. */
  | { readonly kind: 'devicesChanged' }
  /** A temporary failure. If only the response was lost, the mailbox has stored the messages. */
  | {
      readonly kind: 'later'
      readonly retryAfterMs: number
      readonly isCertainlyNotStored?: boolean
    }
  | { readonly kind: 'refused'; readonly failure: Failure }

/** Messages for one device, in order. */
export interface Batch {
  readonly to: PeerId
  readonly device: PeerId
  readonly stream: string
  readonly listVersion: string
  readonly userId: string | undefined
  readonly headings: readonly Heading[]
}

/** Inputs that concern one stream. */
export type StreamInput =
  /** Answers `list`. There is no listing if the edge could not be reached. */
  | { readonly kind: 'listed'; readonly stream: string; readonly listing: Listing | undefined }
  /** Answers `put`. */
  | {
      readonly kind: 'putEnded'
      readonly stream: string
      readonly device: PeerId
      readonly outcome: PutOutcome
    }
  /** A device has reported what became of the messages, under the key `ackKey`. */
  | ({
      readonly kind: 'acknowledged'
      readonly ackKey: string
      readonly via: Path
    } & Acknowledgement)

/** Inputs that concern all streams to a device. */
export interface DeviceInput {
  /**
   * `linked` and `unlinked` mean that a link to the device has opened or closed, and `linkFailed`
   * that a batch could not be sent on it. `seen` means that the device has written to us, and
   * `envelopesLost` that it could not decrypt our envelopes, or that its mailbox was emptied.
   */
  readonly kind: 'linked' | 'unlinked' | 'linkFailed' | 'seen' | 'envelopesLost'
  readonly to: PeerId
  readonly device: PeerId
}

export type OutboxInput =
  | StreamInput
  | DeviceInput
  | { readonly kind: 'add'; readonly message: NewMessage }
  | { readonly kind: 'cancel'; readonly id: string }
  /** A user has a new identity. Only mail that has not left yet follows the user there. */
  | {
      readonly kind: 'replaced'
      readonly userId: string
      readonly former: PeerId
      readonly to: PeerId
    }
  /** Queued messages fail, because the edge refuses our user, or we no longer trust `to`. */
  | { readonly kind: 'denied'; readonly to?: PeerId; readonly failure: Failure }
  /** Answers `catchUp`. It is incomplete if a mailbox could not be read to its end. */
  | { readonly kind: 'caughtUp'; readonly isComplete: boolean }
  /** Our own mailbox is new or was emptied, so acknowledgements may have been lost. */
  | { readonly kind: 'mailboxEmptied' }
  /** Ends all backoffs, because the edge may be reachable again. */
  | { readonly kind: 'networkChanged' }
  | { readonly kind: 'wake' }

/** The host must commit the changes of an input before any of its other effects becomes visible. */
export type OutboxEffect =
  | { readonly kind: 'saveMessage'; readonly message: OutboxMessage }
  | { readonly kind: 'erasePlaintext' | 'deleteMessage' | 'deleteStream'; readonly id: string }
  | { readonly kind: 'saveStream'; readonly record: StreamRecord }
  /** Fetch the recipient's devices, and answer with `listed`. */
  | {
      readonly kind: 'list'
      readonly stream: string
      readonly to: PeerId
      readonly userId: string | undefined
    }
  | { readonly kind: 'put' | 'sendByLink'; readonly batch: Batch }
  /** Pass on the acknowledgements that are waiting in our mailbox, and answer with `caughtUp`. */
  | { readonly kind: 'catchUp' }
  /** The message has reached a device or the mailboxes, so `send()` can resolve. */
  | { readonly kind: 'sent'; readonly id: string; readonly via: Path }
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
