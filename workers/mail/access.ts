// Declares who may use the routes of a mailbox.
//
// A mailbox's id is the peer id of its owner, who proves it with a pass. Senders need no pass,
// because each envelope carries a proof of its own.
//
// Each of the owner's devices has a mailbox of its own under that id. A request names the device in
// its query, or else goes to the first device's mailbox.

import { DEVICE_KEY_HEADER, presentedDeviceKey } from '../../protocol/core/access/device-key.ts'
import { SERVER_USER_ID } from '../../protocol/core/access/server-user.ts'
import { fromBase64url } from '../../protocol/core/base/encoding.ts'
import { peerIdText } from '../../protocol/core/identity/peer-id.ts'
import { parsePeerId } from '../../protocol/core/identity/peer-id-codec.ts'
import { hash } from '../core/edge-keys.ts'
import type { EdgeContext, PeerRule, Route } from '../core/feature.ts'
import { refuse } from '../core/refusal.ts'
import * as s from '../core/schema.ts'
import { getFirstMailbox, getOwner } from './mailbox-objects.ts'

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
