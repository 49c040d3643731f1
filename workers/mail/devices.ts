// Adds devices to an identity's list, replaces them and removes them. The list is stored in the
// identity's first mailbox, and the users feature serves it.
//
// A device's index in the list is its *slot*, and each slot has its own mailbox object. The list is
// also called the *roster*.

import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { encodeMail } from '../../protocol/mail/frames.ts'
import {
  type Enrolment,
  type Replacement,
  removableDevices,
  replacementsFor,
} from '../../protocol/mail/mailbox/device-roster.ts'
import { deviceName, type ListedDevice } from '../../protocol/mail/mailbox/devices.ts'
import { getPayer } from '../core/budget.ts'
import type { EdgeContext } from '../core/feature.ts'
import { refuseWith } from '../core/refusal.ts'
import { type DeviceStore, issuedAtMs, userRefusal } from '../users/index.ts'
import { getMailbox, getOwner } from './find-mailbox.ts'
import type { MailboxStub } from './mailbox-stub.ts'

const encodeAnnouncement = (replacement: Replacement) =>
  encodeMail({ kind: 'deviceReplaced', ...replacement })

/** Finds a slot for a device, and cleans up after the device that had the slot before. */
async function addDevice(c: EdgeContext, owner: PeerId, id: string): Promise<Enrolment> {
  const payer = await getPayer(c)
  const request = {
    id,
    name: deviceName(c.req.header('User-Agent') ?? ''),
    loggedInAtMs: c.get('access')?.loggedInAt?.getTime(),
    issuedAtMs: c.get('userId') === undefined ? undefined : issuedAtMs(c),
  }

  // If the list is full, the new device may replace one that is offline. Finding those takes a call
  // to every device's mailbox, so we first try without them.
  let enrolment = await getMailbox(c, owner).addDevice({ ...request, offlineIds: [] }, payer)
  if (enrolment.kind === 'refused' && enrolment.reason === 'too-many-devices') {
    const offlineIds = await findOfflineDevices(c, owner)
    enrolment = await getMailbox(c, owner).addDevice({ ...request, offlineIds }, payer)
  }

  if (enrolment.kind === 'reused') {
    // The slot belonged to a device that was removed, so we delete that device's prekeys, the
    // public keys that senders encrypt to. Mail that has arrived since then stays, because it is
    // meant for whichever device the user logs in with next.
    await getMailbox(c, owner, enrolment.slot).deletePrekeys()
  }

  // A device that has replaced another must not find that one's mail in its mailbox. The device
  // stays in `unclearedIds` until we have emptied the mailbox, so its next request repeats this
  // step if it fails.
  if (enrolment.kind !== 'refused' && enrolment.roster.unclearedIds?.includes(id)) {
    const { enrolledAtMs } = enrolment.roster.devices[enrolment.slot] as ListedDevice
    await getMailbox(c, owner, enrolment.slot).clearFor(enrolledAtMs)
    await getMailbox(c, owner).markCleared(id)
  }

  // Tell the user's connected devices, so that they can show what has happened.
  if (enrolment.kind === 'replaced') {
    const frame = encodeAnnouncement(enrolment.replacement)
    const slots = [...enrolment.roster.devices.keys()]
    await Promise.all(slots.map((slot) => getMailbox(c, owner, slot).announce(frame)))
  }

  return enrolment
}

async function findOfflineDevices(c: EdgeContext, owner: PeerId): Promise<string[]> {
  const all = await getMailbox(c, owner).devices()
  const isOffline = await Promise.all(
    all.map((_, slot) => getMailbox(c, owner, slot).isOwnerOffline()),
  )

  return all.filter((_, slot) => isOffline[slot]).map(({ id }) => id)
}

interface RegisteredDevice {
  readonly stub: MailboxStub
  /** A frame for each replacement that the device may have missed while it was offline. */
  readonly announcements: readonly Uint8Array[]
}

/**
 * Returns the mailbox of the device that the request names, and adds that device to the list if it
 * is new. Call this only for the authenticated owner.
 */
export async function registerDevice(c: EdgeContext): Promise<RegisteredDevice | Response> {
  const owner = getOwner(c)
  const device = c.req.query('device')
  if (device === undefined) {
    return { stub: getMailbox(c, owner), announcements: [] }
  }

  const enrolment = await addDevice(c, owner, device)
  if (enrolment.kind === 'refused') {
    return refuseWith(c, userRefusal(enrolment.reason))
  }

  const { roster, slot } = enrolment
  const announcements = replacementsFor(roster, slot).map(encodeAnnouncement)
  return { stub: getMailbox(c, owner, slot), announcements }
}

export const devices: DeviceStore = {
  async list(c, owner) {
    const roster = await getMailbox(c, owner).roster()

    // `isRegular` only helps the mailbox to choose a device to replace, so callers do not get it.
    return removableDevices(roster).map(({ isRegular: _, ...device }) => device)
  },

  async add(c, owner, device) {
    const enrolment = await addDevice(c, owner, device)
    return enrolment.kind === 'refused' ? enrolment.reason : undefined
  },

  prepare: (c, owner) => getMailbox(c, owner).prepareForFirstDevice(),

  async remove(c, owner, device, reason) {
    const slot = await getMailbox(c, owner).removeDevice({
      id: device,
      issuedAtMs: c.get('access')?.issuedAt?.getTime() ?? 0,
      isSelf: c.req.query('isSelf') === '1',
      isUser: c.get('userId') !== undefined,
    })

    if (slot !== undefined) {
      await getMailbox(c, owner, slot).vacate(reason)
    }
  },

  async retire(c, owner) {
    // The identity has been replaced, so none of its mailboxes may accept mail. Requests that name
    // no device go to the first mailbox. We close that one explicitly, because the loop below
    // misses it if its device was removed earlier.
    await getMailbox(c, owner).vacate('identity-replaced')

    for (const { id } of await devices.list(c, owner)) {
      await devices.remove(c, owner, id, 'identity-replaced')
    }
  },
}
