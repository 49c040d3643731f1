// The Worker's view of a mailbox's Durable Object (durable-objects/mail/relay-mailbox.ts).
//
// Each of an identity's devices has a numbered *slot* with its own mailbox. The mailbox in slot 0
// also stores the *roster*, the list of those devices. A `payer` is the address or user whose
// storage budget a write is charged to.

import type { Payer } from '../../protocol/core/edge/budget/budget.ts'
import type {
  Admission,
  DeviceRemoval,
  DeviceRequest,
  DeviceRoster,
} from '../../protocol/mail/mailbox/device-roster.ts'
import type { ListedDevice } from '../../protocol/mail/mailbox/devices.ts'
import type {
  AccessRules,
  Page,
  PrekeyDraw,
  PrekeyDrawResult,
  PutResult,
} from '../../protocol/mail/mailbox/types.ts'
import type { Subscription } from '../../protocol/mail/push.ts'
import type { LeaseStub } from '../core/feature.ts'

/** What an identity's first mailbox knows about its devices. */
export interface RosterListing {
  /** The devices by slot, including removed ones. */
  readonly all: readonly ListedDevice[]
  readonly removedAtMs: number | undefined
  /** The ids of the latest envelopes that a device could not decrypt. */
  readonly unreadable: string[]
}

/** The methods of the mailbox object that the Worker calls. */
export interface MailboxStub extends LeaseStub {
  fetch(request: Request): Promise<Response>
  /**
   * Stores a batch of envelopes (encrypted messages). `audience` is a hash of the edge's origin and
   * the network, to which a sender's proof of work is bound. `address` stands for the sender's IP
   * address. `isFromBackend` is true if the sender is the application's server.
   */
  put(
    audience: Uint8Array,
    batch: Uint8Array,
    address: string | undefined,
    payer: Payer,
    isFromBackend?: boolean,
  ): Promise<PutResult>
  /** Returns undefined if the cursor is invalid. */
  page(cursor: Uint8Array | undefined, limit: number, payer: Payer): Promise<Page | undefined>
  /** Returns how many envelopes were deleted, or undefined if storage failed. */
  deleteEnvelopes(ids: readonly Uint8Array[]): Promise<number | undefined>
  /**
   * Stores the owner's prekeys, which are the public keys with which senders encrypt a first
   * message. Returns how many one-time prekeys the mailbox now has.
   */
  publish(publication: Uint8Array, payer: Payer): Promise<number>
  isOwnerOffline(): Promise<boolean>
  /** True if the owner has opened the mailbox, and the identity has not been replaced since. */
  acceptsMail(): Promise<boolean>
  /** Hands out prekeys. Returns undefined if the mailbox does not exist. */
  draw(request: PrekeyDraw): Promise<PrekeyDrawResult | undefined>
  setAccess(rules: AccessRules, payer: Payer): Promise<void>
  devices(): Promise<readonly ListedDevice[]>
  listing(): Promise<RosterListing>
  /** Records envelopes that a device could not decrypt, for their senders to see. */
  noteUnreadable(ids: readonly string[], payer: Payer): Promise<void>
  roster(): Promise<DeviceRoster>
  addDevice(request: DeviceRequest, payer: Payer): Promise<Admission>
  /** Returns the slot that the device had, or -1. */
  removeDevice(removal: DeviceRemoval): Promise<number>
  /** Opens the mailbox of a user who has never logged in, so that mail can wait in it. */
  prepareForFirstDevice(): Promise<void>
  /** Passes a frame on to the owner, if it is connected. */
  announce(frame: Uint8Array): Promise<void>
  /** Closes the owner's socket, and deletes the envelopes and prekeys. */
  vacate(reason: 'device-removed' | 'identity-replaced' | 'superseded'): Promise<void>
  /**
   * Empties the mailbox for a new device that takes it over from another. A repeated call with the
   * same enrolment time does nothing, so that it does not delete the new device's own mail.
   */
  clearFor(enrolledAtMs: number): Promise<void>
  /** Records in the roster that `clearFor` has succeeded for this device. */
  markCleared(device: string): Promise<void>
  deletePrekeys(): Promise<void>
  subscribe(subscription: Subscription | null): Promise<void>
}
