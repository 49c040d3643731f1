// The Worker's view of the mailboxes' Durable Objects: which object a request means, and who may
// make that request.
//
// A mailbox's id is the peer id of its owner, which all of a user's devices share. The object in
// slot 0 also stores the device table, and handles the requests that name no device.

import type { RelayMailbox } from '../../durable-objects/mail/index.ts'
import { DEVICE_KEY_HEADER, presentedDeviceKey } from '../../protocol/core/access/device-key.ts'
import { SERVER_USER_ID } from '../../protocol/core/access/server-user.ts'
import { utf8 } from '../../protocol/core/base/formats/bytes.ts'
import { fromBase64url, toBase64url } from '../../protocol/core/base/formats/encoding.ts'
import { type PeerId, peerIdText } from '../../protocol/core/identity/peer-id.ts'
import { parsePeerId } from '../../protocol/core/identity/peer-id-codec.ts'
import type { DeviceSummary, StoredDevice } from '../../protocol/mail/mailbox/devices.ts'
import { mailboxObjectName } from '../../protocol/mail/mailbox/object-name.ts'
import { hash } from '../core/edge-keys.ts'
import type { EdgeContext, Env, Namespace, PeerRule, Route, Stub } from '../core/feature.ts'
import { refuse } from '../core/refusal.ts'
import * as s from '../core/schema.ts'

export type MailboxStub = Stub<RelayMailbox>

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
export async function tagListing({ devices, activeIds, removedAtMs, unreadable }: DeviceSummary) {
  // A device that was replaced and has come back has the same id, but an empty mailbox.
  const tagMailbox = (id: string) => {
    const enrolledAtMs = devices.find((device) => device.id === id)?.enrolledAtMs
    return shortHash([id, enrolledAtMs])
  }

  const mailboxTags = await Promise.all(activeIds.map(tagMailbox))

  // A new report of an unreadable message also makes senders fetch the list, which includes it.
  const version = await shortHash([mailboxTags, removedAtMs, unreadable.at(-1)])
  return { mailboxTags, version }
}

async function shortHash(value: unknown): Promise<string> {
  const digest = await hash.sha256(utf8(JSON.stringify(value)))
  return toBase64url(digest.subarray(0, TAG_BYTES))
}

// ---- who may use the routes ---------------------------------------------------------------------
//
// The owner proves its peer id with a pass. Senders need none, because each envelope carries a
// proof of its own.

export const mailboxQuery = {
  network: s.networkName,
  device: s.described("One of the owner's devices. Default: the first", s.peerId),
}

const OWNER_HEADERS = {
  [DEVICE_KEY_HEADER]: s.described(
    "The secret whose SHA-256 is the device's id. A user's own requests need it",
    s.base64urlBytes(32),
  ),
}

export const OWNER: PeerRule = {
  right: 'mail',
  owner: (c) => parsePeerId(c.req.param('id') ?? ''),
}
export const SENDER: PeerRule = { right: 'mail', anonymous: true }

/**
 * Returns true if the sender is the application's server, whose mail needs no proof of work. Other
 * senders avoid that work with an access key, which they get in a message from the recipient. The
 * server could never get one, because nobody sends mail to it.
 */
export function isFromBackend(c: EdgeContext): boolean {
  return c.get('userId') === SERVER_USER_ID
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
    const problem = isLoggedIn ? await findDeviceProblem(c) : undefined

    return problem === undefined ? route.handler(c) : refuse(c, 403, 'not-allowed', problem)
  }

  return { ...route, headers: { ...route.headers, ...OWNER_HEADERS }, handler }
}

/** Resolves to the reason why the calling device may not use the mailbox, or else to undefined. */
async function findDeviceProblem(c: EdgeContext): Promise<string | undefined> {
  const namedDevice = c.req.query('device')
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
