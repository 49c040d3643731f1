// The Worker's view of a mailbox's Durable Object (durable-objects/mail/relay-mailbox.ts).
//
// Each of an identity's devices has a numbered *slot* with its own mailbox. The mailbox in slot 0
// also stores the *roster*, the list of those devices. A `payer` is the address or user whose
// storage budget a write is charged to.

import type { Payer } from '../../protocol/core/edge/budget/payer.ts'
import type {
  DeviceRemoval,
  DeviceRequest,
  DeviceRoster,
  Enrolment,
} from '../../protocol/mail/mailbox/device-roster.ts'
import type { RosterSummary, StoredDevice } from '../../protocol/mail/mailbox/devices.ts'
import type {
  AccessRules,
  PrekeyDraw,
  PrekeyDrawResult,
} from '../../protocol/mail/mailbox/owner-store.ts'
import type { BatchOutcome, Page, PutContext } from '../../protocol/mail/mailbox/types.ts'
import type { Subscription } from '../../protocol/mail/push.ts'
import type { LeaseStub } from '../core/feature.ts'

/** The methods of the mailbox object that the Worker calls. */
export interface MailboxStub extends LeaseStub {
  fetch(request: Request): Promise<Response>

  // ---- envelopes (encrypted messages)
  /** Verifies a batch of envelopes, and stores as many of them as it can, in order. */
  put(batch: Uint8Array, context: PutContext, payer: Payer): Promise<BatchOutcome>
  /** Returns undefined if the cursor is invalid. */
  page(cursor: Uint8Array | undefined, limit: number, payer: Payer): Promise<Page | undefined>
  /** Returns how many envelopes were deleted, or undefined if storage failed. */
  deleteEnvelopes(ids: readonly Uint8Array[]): Promise<number | undefined>

  // ---- prekeys (the public keys to which senders encrypt a first message) and access
  /** Stores the owner's prekeys. Returns how many one-time prekeys the mailbox now has. */
  publish(publication: Uint8Array, payer: Payer): Promise<number>
  /** Hands out prekeys. Returns undefined if the mailbox does not exist. */
  draw(request: PrekeyDraw): Promise<PrekeyDrawResult | undefined>
  deletePrekeysAndPush(): Promise<void>
  setAccess(rules: AccessRules, payer: Payer): Promise<void>
  /** True if the owner has opened the mailbox, and the identity has not been replaced since. */
  acceptsMail(): Promise<boolean>

  // ---- the device that owns this mailbox
  isOwnerOffline(): Promise<boolean>
  /** Passes a frame on to the owner, if it is connected. */
  announce(frame: Uint8Array): Promise<void>
  /** Stores the owner's Web Push subscription, or deletes it. */
  subscribe(subscription: Subscription | null): Promise<void>
  /** Closes the owner's socket, and deletes the envelopes and prekeys. */
  vacate(reason: 'device-removed' | 'identity-replaced' | 'superseded'): Promise<void>
  /**
   * Empties the mailbox for a new device that takes it over from another. A repeated call with the
   * same enrolment time does nothing, so that it does not delete the new device's own mail.
   */
  clearFor(enrolledAtMs: number): Promise<void>
  /** Closes the owner's socket, and leaves the object as if it had never been used. */
  erase(): Promise<void>

  // ---- the roster, which only the mailbox in slot 0 has
  roster(): Promise<DeviceRoster>
  /** Returns the roster's devices, by slot. */
  devices(): Promise<readonly StoredDevice[]>
  /** Returns the part of the roster that senders are told about. */
  listing(): Promise<RosterSummary>
  addDevice(request: DeviceRequest, payer: Payer): Promise<Enrolment>
  /** Returns the slot that the device had, if any. */
  removeDevice(removal: DeviceRemoval): Promise<number | undefined>
  /** Records that `clearFor` has succeeded for this device. */
  markCleared(device: string): Promise<void>
  /** Records envelopes that a device could not decrypt, for their senders to see. */
  noteUnreadable(ids: readonly string[], payer: Payer): Promise<void>
  /** Opens the mailbox of a user who has never logged in, so that mail can wait in it. */
  prepareForFirstDevice(): Promise<void>
}
