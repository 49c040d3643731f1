// The Worker's view of the mailboxes' Durable Objects (durable-objects/mail/relay-mailbox.ts): what
// it can call, and which object a request means.
//
// A mailbox's id is the peer id of its owner, which all of a user's devices share. The object in
// slot 0 also stores the roster, and handles the requests that name no device.

import { utf8 } from '../../protocol/core/base/bytes.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import type { Payer } from '../../protocol/core/edge/budget/payer.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import type {
  DeviceRemoval,
  DeviceRequest,
  DeviceRoster,
  Enrolment,
} from '../../protocol/mail/mailbox/device-roster.ts'
import {
  activeDevices,
  type RosterSummary,
  type StoredDevice,
} from '../../protocol/mail/mailbox/devices.ts'
import { mailboxObjectName } from '../../protocol/mail/mailbox/object-name.ts'
import type {
  AccessRules,
  PrekeyDraw,
  PrekeyDrawResult,
} from '../../protocol/mail/mailbox/owner-store.ts'
import type { BatchOutcome, Page, PutContext } from '../../protocol/mail/mailbox/types.ts'
import type { Subscription } from '../../protocol/mail/push.ts'
import { hash } from '../core/edge-keys.ts'
import type { EdgeContext, Env, LeaseStub, Namespace } from '../core/feature.ts'
import { refuse } from '../core/refusal.ts'

/** The methods of the mailbox object that the Worker calls. */
export interface MailboxStub extends LeaseStub {
  fetch(request: Request): Promise<Response>

  // ---- envelopes
  /** Verifies a batch of envelopes, and stores as many of them as it can, in order. */
  put(batch: Uint8Array, context: PutContext, payer: Payer): Promise<BatchOutcome>
  /** Returns undefined if the cursor is invalid. */
  page(cursor: Uint8Array | undefined, limit: number, payer: Payer): Promise<Page | undefined>
  /** Returns how many envelopes were deleted, or undefined if storage failed. */
  deleteEnvelopes(ids: readonly Uint8Array[]): Promise<number | undefined>

  // ---- prekeys and access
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

interface Bindings extends Env {
  readonly MAILBOXES: Namespace<MailboxStub>
}

/** Returns the owner's id from the request's path, which the route's schema has validated. */
export function getOwner(c: EdgeContext): PeerId {
  return c.req.param('id') as PeerId
}

/** Returns the mailbox in slot 0, which also stores the list of devices. It may not exist yet. */
export function getFirstMailbox(c: EdgeContext, owner: PeerId): MailboxStub {
  return getMailboxInSlot(c, owner, 0)
}

/** The mailbox may not exist yet. */
export function getMailboxInSlot(c: EdgeContext, owner: PeerId, slot: number): MailboxStub {
  const name = mailboxObjectName(c.get('network'), owner, slot)
  return (c.env as Bindings).MAILBOXES.getByName(name)
}

/**
 * Returns the mailbox of the device that the request names, or undefined if the owner has no such
 * device. Pass the owner's devices if you have them, which saves a call.
 */
export async function findDeviceMailbox(
  c: EdgeContext,
  knownDevices?: readonly StoredDevice[],
): Promise<MailboxStub | undefined> {
  const owner = getOwner(c)
  const device = c.req.query('device')
  if (device === undefined) {
    return getFirstMailbox(c, owner)
  }

  const devices = knownDevices ?? (await getFirstMailbox(c, owner).devices())
  const slot = devices.findIndex(({ id, isRemoved }) => id === device && !isRemoved)
  return slot < 0 ? undefined : getMailboxInSlot(c, owner, slot)
}

export function refuseUnknownDevice(c: EdgeContext): Response {
  const problem = 'the owner has no such device; see GET /v1/mailboxes/:id/devices'
  return refuse(c, 404, 'no-such-mailbox', problem)
}

const TAG_BYTES = 9

/**
 * Returns a tag for the mailbox of each active device, and the version of the device list. A sender
 * names that in every put, and so needs to fetch the list only when it has changed.
 */
export async function tagListing({ devices, removedAtMs, unreadable }: RosterSummary) {
  // A device that was replaced and has come back has the same id, but an empty mailbox.
  const tagMailbox = (id: string) => {
    const enrolledAtMs = devices.find((device) => device.id === id)?.enrolledAtMs
    return shortHash([id, enrolledAtMs])
  }

  const mailboxTags = await Promise.all(activeDevices(devices).map(tagMailbox))

  // A new report of an unreadable message also makes senders fetch the list, which includes it.
  const version = await shortHash([mailboxTags, removedAtMs, unreadable.at(-1)])
  return { mailboxTags, version }
}

async function shortHash(value: unknown): Promise<string> {
  const digest = await hash.sha256(utf8(JSON.stringify(value)))
  return toBase64url(digest.subarray(0, TAG_BYTES))
}
