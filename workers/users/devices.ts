// Lists and removes the devices of the caller's identity. The list itself belongs to the feature
// that provides a `DeviceStore`.
//
// An *identity* is the key pair, and thus the peer id, that all of a user's devices share. Removing
// a device is also how a user locks out a thief who has stolen one. The thief can call the same
// route, which is the reason for most checks in `removeDevice`.
//
// A *revocation* makes the edge refuse the user's tokens from before a time (`tokensFromMs`).

import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { entryCost, isFresh } from '../../protocol/users/directory.ts'
import { mayEndLogin } from '../../protocol/users/logins.ts'
import { pay } from '../core/budget.ts'
import type { EdgeContext } from '../core/feature.ts'
import { refuse, refuseWith } from '../core/refusal.ts'
import * as s from '../core/schema.ts'
import { callerId, callerMayReplace, issuedAtMs } from './caller.ts'
import { getUserShard } from './directory.ts'
import { type UserRefusal, userRefusal } from './refusals.ts'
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
    return refuseWith(c, userRefusal('token-stale'))
  }

  const devices = await store?.list(c, identity)
  const listedDevice = devices?.find((device) => device.id === deviceId)
  const wasListed = listedDevice !== undefined

  const callerLoginMs = c.get('access')?.loggedInAt?.getTime()
  const targetLoginMs = listedDevice?.loggedInAtMs
  if (isLoginProtected({ callerMs: callerLoginMs, targetMs: targetLoginMs })) {
    const problem =
      'only a login of the last ten minutes can remove a device that has just logged in'
    return refuse(c, 403, 'not-allowed', `${problem}; log in again, or sign out everywhere`)
  }

  // Removing a listed device costs nothing, because that was paid for when it was added. A thief
  // thus cannot prevent the removal by using up the user's storage budget. Any other request is
  // charged now.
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
      loggedInAtMs: wasListed ? targetLoginMs : callerLoginMs,
    })
  }

  await store?.remove(c, identity, deviceId, 'device-removed')

  // Part of a user's storage budget is reserved for recovering from a theft. The removed device may
  // have used that up, or got the identity banned, so we undo both. We do that only if the caller's
  // token is newer than the previous revocation. Otherwise a thief could refill the reserve
  // repeatedly with one token.
  const isNewRevocation = entry !== undefined && entry.tokensFromMs < issuedAtMs(c)
  if (wasListed && isNewRevocation && !isSelf) {
    await restoreAllowances(c, entry.userId, { cause: 'tokens' })
  }

  return c.json({ wasListed })
}

/**
 * Removing a device ends its login. A thief with an old login could use that to end each new login
 * of the owner, so a device that has just logged in can be removed only from a login that is recent
 * too. Without the time of both logins, there is nothing to compare.
 */
function isLoginProtected(loginTimes: Record<'callerMs' | 'targetMs', number | undefined>) {
  const { callerMs, targetMs } = loginTimes
  if (!callerMs || !targetMs) {
    return false
  }

  return !mayEndLogin({ callerMs, targetMs }, Date.now())
}
