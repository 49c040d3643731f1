// The Worker's view of the mailboxes' Durable Objects: which object a request means, and who may
// make that request.
//
// A mailbox's id is the peer id of its owner, which all of a user's devices share. The object in
// slot 0 also stores the device table, and handles the requests that name no device.

import * as v from 'valibot'
import type { RelayMailbox } from '../../durable-objects/mail/index.ts'
import { DEVICE_KEY_HEADER, presentedDeviceKey } from '../../protocol/core/access/device-key.ts'
import { fromBase64url } from '../../protocol/core/base/formats/encoding.ts'
import { type PeerId, peerIdText } from '../../protocol/core/identity/peer-id.ts'
import { parsePeerId } from '../../protocol/core/identity/peer-id-codec.ts'
import { toUserSource } from '../../protocol/mail/crypto/put-proof.ts'
import { slotOfDevice } from '../../protocol/mail/mailbox/devices.ts'
import { mailboxObjectName } from '../../protocol/mail/mailbox/object-name.ts'
import { hash, keyedHash } from '../core/edge-keys.ts'
import type { EdgeContext, Env, Namespace, PeerRule, Route, Stub } from '../core/feature.ts'
import { refuse } from '../core/refusal.ts'
import type { RouteContext } from '../core/route.ts'
import * as s from '../core/schema.ts'

export type MailboxStub = Stub<RelayMailbox>

interface Bindings extends Env {
  readonly MAILBOXES: Namespace<MailboxStub>
}

/** The caller chooses the account with this, which gains it only the automatic allowance. */
export const receiptQuery = {
  receipt: s.described(
    "Charge the caller's allowance for automatic writes",
    v.optional(v.literal('1')),
  ),
}

export const mailboxQuery = {
  network: s.network,
  device: s.described("One of the owner's devices. Default: the first", v.optional(s.peerId)),
}

type OwnerContext = RouteContext<{ path: { id: typeof s.peerId } }>
export type MailboxContext = RouteContext<{
  path: { id: typeof s.peerId }
  query: typeof mailboxQuery
}>

export function getOwner(c: OwnerContext): PeerId {
  return c.req.valid('param').id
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
 * device.
 */
export async function findDeviceMailbox(c: MailboxContext): Promise<MailboxStub | undefined> {
  const owner = getOwner(c)
  const { device } = c.req.valid('query')
  if (device === undefined) {
    return getFirstMailbox(c, owner)
  }

  const slot = slotOfDevice(await getFirstMailbox(c, owner).devices(), device)
  return slot === undefined ? undefined : getMailboxInSlot(c, owner, slot)
}

export function refuseUnknownDevice(c: EdgeContext): Response {
  const problem = 'the owner has no such device; see GET /v1/mailboxes/:id/devices'
  return refuse(c, 404, 'no-such-mailbox', problem)
}

// ---- who may use the routes ---------------------------------------------------------------------
//
// The owner proves its peer id with a pass. On an open edge senders need none, because each
// envelope carries a proof of its own.

const OWNER_HEADERS = {
  [DEVICE_KEY_HEADER]: s.described(
    "The secret whose SHA-256 is the device's id. A user's own requests need it",
    v.optional(s.base64urlBytes(32)),
  ),
}

export const OWNER: PeerRule<MailboxContext> = {
  right: 'mail',
  owner: (c) => parsePeerId(c.req.valid('param').id),
}
export const SENDER: PeerRule = { right: 'mail', anonymous: true }

/**
 * Returns the number by which this mailbox knows the calling user, whichever device, identity or
 * address they use. The application's server counts as a user too.
 */
export async function findUserSource(c: OwnerContext): Promise<number | undefined> {
  const userId = c.get('userId')
  if (userId === undefined) {
    return undefined
  }

  return toUserSource(await keyedHash(c.env, `mail to ${getOwner(c)} from ${userId}`))
}

/**
 * Wraps an owner's route so that it also checks which device is calling. All of a user's devices
 * have the identity's key, so with a pass alone a stolen device could read another's envelopes or
 * replace its prekeys. Each device therefore also presents its own secret key, whose hash is its
 * device id.
 */
export function withDeviceCheck(route: Route): Route {
  if (route.access !== OWNER) {
    return route
  }

  const handler: Route['handler'] = async (c) => {
    // An owner without a login is just a key pair, and whoever holds that key has all its rights.
    const isLoggedIn = c.get('userId') !== undefined
    const problem = isLoggedIn ? await findDeviceProblem(c as MailboxContext) : undefined

    return problem === undefined ? route.handler(c) : refuse(c, 403, 'not-allowed', problem)
  }

  return { ...route, headers: { ...route.headers, ...OWNER_HEADERS }, handler }
}

/** Resolves to the reason why the calling device may not use the mailbox, or else to undefined. */
async function findDeviceProblem(c: MailboxContext): Promise<string | undefined> {
  const namedDevice = c.req.valid('query').device
  if (namedDevice !== undefined) {
    return findKeyProblem(c, namedDevice)
  }

  // If no device has registered yet, there is none whose mail could be stolen, and no key to check.
  const [firstDevice] = await getFirstMailbox(c, getOwner(c)).devices()
  if (firstDevice === undefined) {
    return undefined
  }

  // After its device has been removed, the first mailbox may collect mail for the user's next
  // device. The removed device could decrypt that mail, so it must not get in.
  if (firstDevice.isRemoved) {
    return "this mailbox's device has been removed"
  }

  return findKeyProblem(c, firstDevice.id)
}

async function findKeyProblem(c: EdgeContext, deviceId: string): Promise<string | undefined> {
  const key = fromBase64url(presentedDeviceKey(c.req.raw.headers))
  const isDeviceKey = key !== undefined && peerIdText(await hash.sha256(key)) === deviceId

  return isDeviceKey ? undefined : "this needs the device's key"
}
