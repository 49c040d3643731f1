// Adds devices to an identity's device table, replaces them and removes them. The users feature
// offers these operations to clients.

import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { encodeMail } from '../../protocol/mail/frames.ts'
import { MAIL_DEVICES_MAX } from '../../protocol/mail/limits.ts'
import {
  type DeviceRemoval,
  type DeviceRequest,
  deviceName,
  type Enrolment,
  type Replacement,
  replacementsFor,
  type StoredDevice,
  unremovedDevices,
} from '../../protocol/mail/mailbox/devices.ts'
import type { EdgeContext } from '../core/feature.ts'
import { getPayer } from '../core/payments.ts'
import { refuseWith } from '../core/refusal.ts'
import { type DeviceStore, issuedAtMs, userRefusal } from '../features/users/index.ts'
import {
  getFirstMailbox,
  getMailboxInSlot,
  getOwner,
  type MailboxContext,
  type MailboxStub,
} from './mailbox-objects.ts'

type Applicant = Pick<DeviceRequest, 'id' | 'opensMail'>

const encodeAnnouncement = (replacement: Replacement) =>
  encodeMail({ kind: 'deviceReplaced', ...replacement })

/**
 * Finds a slot for a device, and cleans up after the device that had the slot before. The result
 * says how the device got its slot:
 *
 * - `known`: it already had one.
 * - `added`: it has got one that was never used.
 * - `reused`: it has got that of a removed device.
 * - `replaced`: the device table was full, and it has displaced a device that is offline.
 */
async function addDevice(c: EdgeContext, owner: PeerId, device: Applicant): Promise<Enrolment> {
  const enrolment = await requestSlot(c, owner, device)
  if (enrolment.kind === 'refused') {
    return enrolment
  }

  const { table, slot } = enrolment

  // Another device may have had this slot, so we delete what it has left there. Mail stays, because
  // it is meant for the user's next device.
  const mayHaveSwapped = enrolment.isNewToMail && table.devices.length > 1
  if (enrolment.kind === 'reused' || mayHaveSwapped) {
    await getMailboxInSlot(c, owner, slot).deletePrekeysAndPush()
  }

  // A device that has displaced another must not find that one's mail in its mailbox. The device
  // table lists it as uncleared until we have emptied the mailbox. If that fails, we try again when
  // the device comes back as `known`.
  if (table.unclearedIds?.includes(device.id)) {
    const { enrolledAtMs } = table.devices[slot] as StoredDevice
    await getMailboxInSlot(c, owner, slot).clearFor(enrolledAtMs)
    await getFirstMailbox(c, owner).markCleared(device.id)
  }

  // Tell the user's connected devices, so that they can show what has happened.
  if (enrolment.kind === 'replaced') {
    const frame = encodeAnnouncement(enrolment.replacement)
    const mailboxes = table.devices.map((_, index) => getMailboxInSlot(c, owner, index))
    await Promise.all(mailboxes.map((mailbox) => mailbox.announce(frame)))
  }

  return enrolment
}

async function requestSlot(c: EdgeContext, owner: PeerId, device: Applicant): Promise<Enrolment> {
  const payer = await getPayer(c)
  const isLoggedIn = c.get('userId') !== undefined
  const request = {
    ...device,
    name: deviceName(c.req.header('User-Agent') ?? ''),
    loggedInAtMs: c.get('access')?.loggedInAt?.getTime(),
    // A user's new device needs a recent access token. Without a login, there is no such rule.
    issuedAtMs: isLoggedIn ? issuedAtMs(c) : undefined,
  }

  // If the device table is full, the new device may replace one that is offline. Finding those
  // takes a call to every device's mailbox, so we first try without them.
  const enrolment = await getFirstMailbox(c, owner).addDevice({ ...request, offlineIds: [] }, payer)
  const isFull = enrolment.kind === 'refused' && enrolment.reason === 'too-many-devices'
  if (!isFull) {
    return enrolment
  }

  const offlineIds = await findOfflineDevices(c, owner)
  return getFirstMailbox(c, owner).addDevice({ ...request, offlineIds }, payer)
}

async function findOfflineDevices(c: EdgeContext, owner: PeerId): Promise<string[]> {
  const all = await getFirstMailbox(c, owner).devices()

  // To the mailbox in a slot, "the owner" is the one device that has this slot.
  const isOffline = await Promise.all(
    all.map((_, slot) => getMailboxInSlot(c, owner, slot).isOwnerOffline()),
  )

  return all.filter((_, slot) => isOffline[slot]).map(({ id }) => id)
}

interface RegisteredDevice {
  readonly stub: MailboxStub
  /** A frame for each replacement that the device may have missed while it was offline. */
  readonly announcements: readonly Uint8Array[]
}

/**
 * Returns the mailbox of the device that the request names, and adds that device to the device
 * table if it is new. Call this only for the authenticated owner.
 */
export async function registerDevice(c: MailboxContext): Promise<RegisteredDevice | Response> {
  const owner = getOwner(c)
  const deviceId = c.req.valid('query').device
  if (deviceId === undefined) {
    return { stub: getFirstMailbox(c, owner), announcements: [] }
  }

  const enrolment = await addDevice(c, owner, { id: deviceId, opensMail: true })
  if (enrolment.kind === 'refused') {
    return refuseWith(c, userRefusal(enrolment.reason))
  }

  const { table, slot } = enrolment
  const announcements = replacementsFor(table, slot).map(encodeAnnouncement)
  return { stub: getMailboxInSlot(c, owner, slot), announcements }
}

/**
 * Returns who is removing a device, which decides how long the removal is remembered: for good if a
 * user does it from another device, and otherwise until the mailbox is deleted. We can trust
 * `isSelf`, because it gives the client no further rights.
 */
function whoRemoves(c: EdgeContext, isSelf: boolean): DeviceRemoval['removedBy'] {
  if (isSelf) {
    return 'itself'
  }

  return c.get('userId') === undefined ? 'peer-without-login' : 'user-on-other-device'
}

/** We try every slot, because an interrupted erasure may have deleted the device table already. */
export async function eraseMailboxes(c: EdgeContext, owner: PeerId): Promise<void> {
  for (let slot = 0; slot < MAIL_DEVICES_MAX; slot++) {
    await getMailboxInSlot(c, owner, slot).erase()
  }
}

/** The operations that the users feature calls. */
export const devices: DeviceStore = {
  async list(c, owner) {
    const table = await getFirstMailbox(c, owner).deviceTable()

    // These two fields only help to assign the slots, so callers do not get them.
    return unremovedDevices(table).map(({ isRegular: _, lacksMail: __, ...device }) => device)
  },

  async add(c, owner, deviceId) {
    const enrolment = await addDevice(c, owner, { id: deviceId, opensMail: false })
    return enrolment.kind === 'refused' ? enrolment.reason : undefined
  },

  /** Lets mail wait for a user who has never logged in, and so has no device yet. */
  prepare: (c, owner) => getFirstMailbox(c, owner).prepareForFirstDevice(),

  async remove(c, owner, deviceId, reason, isSelf = false) {
    // The removed device must not return under a new id with its old token. So from now on, the
    // device table refuses new devices whose token is older than the caller's.
    const callerTokenIssuedAt = c.get('access')?.issuedAt
    const slot = await getFirstMailbox(c, owner).removeDevice({
      id: deviceId,
      issuedAtMs: callerTokenIssuedAt?.getTime() ?? 0,
      removedBy: whoRemoves(c, isSelf),
    })

    if (slot !== undefined) {
      await getMailboxInSlot(c, owner, slot).vacate(reason)
    }
  },

  async retire(c, owner) {
    // The identity has been replaced, so none of its mailboxes may accept mail. Requests that name
    // no device go to the first mailbox. We close that one explicitly, because the loop below
    // misses it if its device was removed earlier.
    await getFirstMailbox(c, owner).vacate('identity-replaced')

    for (const { id } of await devices.list(c, owner)) {
      await devices.remove(c, owner, id, 'identity-replaced')
    }
  },
}
