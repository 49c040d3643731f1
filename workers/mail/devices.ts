// Adds devices to an identity's list and removes them. The list is stored in the identity's first
// mailbox, and the users feature serves it.

import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import {
  deviceName,
  leastRecentlySeen,
  mailboxObjectName,
} from '../../protocol/mail/mailbox/devices.ts'
import { payerOf } from '../core/budget.ts'
import type { EdgeContext } from '../core/feature.ts'
import { refuse } from '../core/refusal.ts'
import { type DeviceStore, issuedAtMs, refusalOf, revokeTokens } from '../users/index.ts'
import { type Bindings, type MailboxStub, mailboxOf } from './admission.ts'

const mailbox = (c: EdgeContext, owner: PeerId, slot = 0) =>
  (c.env as Bindings).MAILBOXES.getByName(mailboxObjectName(c.get('network'), owner, slot))

/** Resolves to the device's slot, or to the reason why it gets none. */
async function addDevice(c: EdgeContext, owner: PeerId, id: string) {
  const added = await mailbox(c, owner).addDevice(id, await payerOf(c), {
    name: deviceName(c.req.header('User-Agent') ?? ''),
    loginId: c.get('access')?.loginId,
    issuedAtMs: c.get('userId') === undefined ? undefined : issuedAtMs(c),
  })
  if (typeof added === 'string') return added
  // The new device could not decrypt messages sent to the evicted device's prekeys.
  if (added.hasEvicted) await mailbox(c, owner, added.slot).deletePrekeys()
  return added.slot
}

/**
 * Like `deviceMailbox`, but registers the device if it is new. Call this only for the authenticated
 * owner.
 */
export async function registerDevice(c: EdgeContext): Promise<MailboxStub | Response> {
  const device = c.req.query('device')
  const slot = device === undefined ? 0 : await addDevice(c, c.req.param('id') as PeerId, device)
  return typeof slot === 'string' ? refuse(c, ...refusalOf(slot)) : mailboxOf(c, slot).stub
}

/**
 * The list records when each device connected, so one that has stayed connected can look like the
 * oldest while it is in use.
 */
async function deviceToReplace(c: EdgeContext, owner: PeerId): Promise<string> {
  const all = await mailbox(c, owner).devices()
  const isOffline = await Promise.all(
    all.map((_, slot) => mailbox(c, owner, slot).isOwnerOffline()),
  )
  const offline = all.filter((_, slot) => isOffline[slot])
  return leastRecentlySeen(offline.length > 0 ? offline : all).id
}

export const devices: DeviceStore = {
  list: async (c, owner) =>
    (await mailbox(c, owner).devices()).filter(({ isRemoved }) => !isRemoved),
  async add(c, owner, device, mayReplace) {
    const slot = await addDevice(c, owner, device)
    if (slot !== 'too-many-devices' || !mayReplace)
      return typeof slot === 'string' ? slot : undefined
    await revokeTokens(c)
    await devices.remove(c, owner, await deviceToReplace(c, owner), 'device-removed')
    return devices.add(c, owner, device, false)
  },
  async remove(c, owner, device, reason) {
    const revokedAtMs = c.get('access')?.issuedAt?.getTime() ?? 0
    const slot = await mailbox(c, owner).removeDevice(
      device,
      revokedAtMs,
      c.req.query('isSelf') === '1',
    )
    if (slot >= 0) await mailbox(c, owner, slot).vacate(reason)
  },
  async retire(c, owner) {
    // The first mailbox takes the requests that name no device, so it must refuse them even if its
    // own device was removed earlier.
    await mailbox(c, owner).vacate('identity-replaced')
    for (const { id } of await devices.list(c, owner))
      await devices.remove(c, owner, id, 'identity-replaced')
  },
}
