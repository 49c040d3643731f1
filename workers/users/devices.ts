// Lists and removes the devices of the caller's identity. The list itself belongs to the feature
// that provides a `DeviceStore`.

import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { entryCost, isFresh } from '../../protocol/users/directory.ts'
import { mayEndLogin } from '../../protocol/users/logins.ts'
import { pay } from '../core/budget.ts'
import type { EdgeContext } from '../core/feature.ts'
import { refuse } from '../core/refusal.ts'
import * as s from '../core/schema.ts'
import {
  callerId,
  callerMayReplace,
  getUserShard,
  issuedAtMs,
  type UserRefusal,
  userRefusal,
} from './admission.ts'
import { restoreAllowances, revokeAccess } from './revocation.ts'

export const Device = s.object(
  {
    id: s.peerId,
    name: s.text(),
    loggedInAtMs: s.optional<number | undefined>(s.ms),
    enrolledAtMs: s.ms,
    seenAtMs: s.ms,
    replacedAtMs: s.optional(s.described('When another device took its mailbox', s.ms)),
  },
  'Device',
)

/**
 * The one list of an identity's devices. Mail keeps it, because a device's position in the list
 * selects its mailbox.
 */
export interface DeviceStore {
  list(c: EdgeContext, owner: PeerId): Promise<readonly s.TypeOf<typeof Device>[]>
  /** Adds a device, unless it is listed already. Resolves to the reason if it is refused. */
  add(c: EdgeContext, owner: PeerId, device: string): Promise<UserRefusal | undefined>
  /** Opens a mailbox in which mail waits for the first device of an identity that has none. */
  prepare(c: EdgeContext, owner: PeerId): Promise<void>
  /** Removes a device, deletes its mail, and closes its mailbox's socket with `reason`. */
  remove(
    c: EdgeContext,
    owner: PeerId,
    device: string,
    reason: 'device-removed' | 'identity-replaced',
  ): Promise<void>
  /** Removes all devices of a replaced identity, and refuses further mail for it. */
  retire(c: EdgeContext, owner: PeerId): Promise<void>
}

declare module '../core/feature.ts' {
  interface EdgeFeature {
    readonly devices?: DeviceStore
  }
}

export function findDeviceStore(c: EdgeContext): DeviceStore | undefined {
  return c.get('features').find((feature) => feature.devices)?.devices
}

export async function listDevices(c: EdgeContext): Promise<Response> {
  const devices = await findDeviceStore(c)?.list(c, callerId(c))
  return c.json({ devices: devices ?? [], mayReplace: callerMayReplace(c) })
}

export async function removeDevice(c: EdgeContext): Promise<Response> {
  const userId = c.get('userId')
  const identity = callerId(c)
  const deviceId = c.req.param('id') ?? ''
  const store = findDeviceStore(c)

  // Only a token that is recent, and newer than the last revocation, may remove a device.
  const entry = userId === undefined ? undefined : await getUserShard(c, userId).entry(userId)
  if (userId !== undefined && !isFresh(issuedAtMs(c), Date.now(), entry?.tokensFromMs)) {
    return refuse(c, ...userRefusal('token-stale'))
  }

  const devices = await store?.list(c, identity)
  const listed = devices?.find((device) => device.id === deviceId)
  const wasListed = listed !== undefined

  // Removing a device ends its login. A thief with an old login must not be able to end each new
  // login of the owner.
  const callerMs = c.get('access')?.loggedInAt?.getTime()
  const targetMs = listed?.loggedInAtMs
  if (callerMs && targetMs && !mayEndLogin({ callerMs, targetMs }, Date.now())) {
    const problem =
      'only a login of the last ten minutes can remove a device that has just logged in'
    return refuse(c, 403, 'not-allowed', `${problem}; log in again, or sign out everywhere`)
  }

  // Adding a device was charged for its removal too, so a thief cannot prevent that by using up the
  // user's storage budget. Any other request is charged now.
  if (!wasListed) {
    await pay(c, entryCost(0))
  }

  // A revocation makes all of the user's devices get new tokens. So it happens only if a listed
  // device is removed, or the caller gives up its own login.
  const isSelf = c.req.query('isSelf') === '1'
  if (userId !== undefined && (wasListed || isSelf)) {
    const reason = isSelf ? 'signed-out' : 'device-removed'
    await revokeAccess(c, {
      userId,
      reason,
      beforeMs: issuedAtMs(c),
      loggedInAtMs: wasListed ? targetMs : callerMs,
    })
  }

  await store?.remove(c, identity, deviceId, 'device-removed')

  // The removed device may have used up the user's allowances, so we restore them. That takes a
  // token newer than the last revocation, or a thief could repeat it with the one that it has.
  const hasRevokedMore = entry !== undefined && entry.tokensFromMs < issuedAtMs(c)
  if (wasListed && hasRevokedMore && !isSelf) {
    await restoreAllowances(c, entry.userId, { cause: 'tokens' })
  }

  return c.json({ wasListed })
}
