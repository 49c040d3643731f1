// Adds devices to an identity's list, replaces them and removes them. The list is stored in the
// identity's first mailbox, and the users feature serves it.
//
// A device's index in the list is its *slot*, and each slot has its own mailbox object. The list is
// also called the *roster*, and an `Admission` says how a device got its slot, or why it got none.

import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { encodeMail } from '../../protocol/mail/frames.ts'
import {
  type Admission,
  type Replacement,
  removableDevices,
  replacementsFor,
} from '../../protocol/mail/mailbox/device-roster.ts'
import {
  deviceName,
  type ListedDevice,
  mailboxObjectName,
} from '../../protocol/mail/mailbox/devices.ts'
import { getPayer } from '../core/budget.ts'
import type { EdgeContext } from '../core/feature.ts'
import { refuseWith } from '../core/refusal.ts'
import { type DeviceStore, issuedAtMs, userRefusal } from '../users/index.ts'
import type { Bindings } from './admission.ts'
import type { MailboxStub } from './mailbox-stub.ts'

/** Without a slot, this returns the first mailbox, which holds the list. */
function getMailbox(c: EdgeContext, owner: PeerId, slot = 0) {
  const name = mailboxObjectName(c.get('network'), owner, slot)
  return (c.env as Bindings).MAILBOXES.getByName(name)
}

const encodeAnnouncement = (replacement: Replacement) =>
  encodeMail({ kind: 'deviceReplaced', ...replacement })

/** Finds a slot for a device, and cleans up after the device that had the slot before. */
async function addDevice(c: EdgeContext, owner: PeerId, id: string): Promise<Admission> {
  const payer = await getPayer(c)
  const request = {
    id,
    name: deviceName(c.req.header('User-Agent') ?? ''),
    loggedInAtMs: c.get('access')?.loggedInAt?.getTime(),
    issuedAtMs: c.get('userId') === undefined ? undefined : issuedAtMs(c),
  }

  // If the list is full, the new device may replace one that is offline. Finding those takes a call
  // to every device's mailbox, so we first try without them.
  let admission = await getMailbox(c, owner).addDevice({ ...request, offlineIds: [] }, payer)
  if (admission.kind === 'refused' && admission.reason === 'too-many-devices') {
    const offlineIds = await findOfflineDevices(c, owner)
    admission = await getMailbox(c, owner).addDevice({ ...request, offlineIds }, payer)
  }

  if (admission.kind === 'reused') {
    // The slot belonged to a device that was removed, so we delete that device's prekeys, the
    // public keys that senders encrypt to. Mail that has arrived since then stays, because it is
    // meant for whichever device the user logs in with next.
    await getMailbox(c, owner, admission.slot).deletePrekeys()
  }

  // A device that has replaced another must not find that one's mail in its mailbox. The device
  // stays in `unclearedIds` until we have emptied the mailbox, so its next request repeats this
  // step if it fails.
  if (admission.kind !== 'refused' && admission.roster.unclearedIds?.includes(id)) {
    const { enrolledAtMs } = admission.roster.devices[admission.slot] as ListedDevice
    await getMailbox(c, owner, admission.slot).clearFor(enrolledAtMs)
    await getMailbox(c, owner).markCleared(id)
  }

  // Tell the user's connected devices, so that they can show what has happened.
  if (admission.kind === 'replaced') {
    const frame = encodeAnnouncement(admission.replacement)
    const slots = [...admission.roster.devices.keys()]
    await Promise.all(slots.map((slot) => getMailbox(c, owner, slot).announce(frame)))
  }

  return admission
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
  const owner = c.req.param('id') as PeerId
  const device = c.req.query('device')
  if (device === undefined) {
    return { stub: getMailbox(c, owner), announcements: [] }
  }

  const admission = await addDevice(c, owner, device)
  if (admission.kind === 'refused') {
    return refuseWith(c, userRefusal(admission.reason))
  }

  const { roster, slot } = admission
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
    const admission = await addDevice(c, owner, device)
    return admission.kind === 'refused' ? admission.reason : undefined
  },

  prepare: (c, owner) => getMailbox(c, owner).prepareForFirstDevice(),

  async remove(c, owner, device, reason) {
    const slot = await getMailbox(c, owner).removeDevice({
      id: device,
      issuedAtMs: c.get('access')?.issuedAt?.getTime() ?? 0,
      isSelf: c.req.query('isSelf') === '1',
      isUser: c.get('userId') !== undefined,
    })

    const hadSlot = slot >= 0
    if (hadSlot) {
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
