// Finds the Durable Object of a mailbox.
//
// A mailbox's id is the peer id of its owner, which all of a user's devices share. Each device has
// a numbered *slot* with its own object. The first one, in slot 0, also stores the list of devices,
// and handles the requests that name no device.

import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import type { StoredDevice } from '../../protocol/mail/mailbox/devices.ts'
import { mailboxObjectName } from '../../protocol/mail/mailbox/object-name.ts'
import type { EdgeContext, Env, Namespace } from '../core/feature.ts'
import { refuse } from '../core/refusal.ts'
import type { MailboxStub } from './mailbox-stub.ts'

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
