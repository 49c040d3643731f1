// Removes a device of the caller's *identity*, the key pair that all of a user's devices share.
//
// This is how a device signs out, and how a user locks out a thief who has stolen one. The thief
// can call the same route, which is the reason for the checks.

import type { UserEntry } from '../../protocol/users/directory.ts'
import { mayEndLogin } from '../../protocol/users/logins.ts'
import { isFresh } from '../../protocol/users/token-rules.ts'
import { pay } from '../core/budget.ts'
import type { EdgeContext } from '../core/feature.ts'
import { refuse, refuseWith } from '../core/refusal.ts'
import { callerId, issuedAtMs } from './caller.ts'
import { findDeviceStore } from './devices.ts'
import { entryCost, getDirectoryShard } from './directory.ts'
import { refillReserveAndUnban } from './recovery-reserve.ts'
import { userRefusal } from './refusals.ts'
import { revokeAccess } from './revocation.ts'

interface CallingUser {
  readonly userId: string
  /** The user's entry in the directory, as it was before this request. */
  readonly entry: UserEntry | undefined
}

interface ListedDevice {
  /** When the device's login began, if the application says so. This identifies the login. */
  readonly loggedInAtMs?: number | undefined
}

export async function removeDevice(c: EdgeContext): Promise<Response> {
  const deviceId = c.req.param('id') ?? ''

  // Only a token that is recent, and not older than the last revocation, may remove a device.
  const user = await findCallingUser(c)
  if (user !== undefined && !isFresh(issuedAtMs(c), Date.now(), user.entry?.tokensFromMs)) {
    return refuseWith(c, userRefusal('token-stale'))
  }

  const devices = await findDeviceStore(c)?.list(c, callerId(c))
  const device = devices?.find(({ id }) => id === deviceId)
  if (device !== undefined && isLoginProtected(c, device)) {
    const problem =
      'only a login of the last ten minutes can remove a device that has just logged in'
    return refuse(c, 403, 'not-allowed', `${problem}; log in again, or sign out everywhere`)
  }

  // A removal writes to storage. For a listed device, that was paid for when it was added, so a
  // thief cannot prevent the removal by using up the user's storage budget. Any other pays now.
  if (device === undefined) {
    const emptyEntryCost = entryCost(0)
    await pay(c, emptyEntryCost)
  }

  // The caller says whether it is removing itself. We need not verify that, because a sign-out
  // passes the same checks as a lock-out, and only leaves out measures that protect the user.
  const claimsSignOut = c.req.query('isSelf') === '1'

  if (user !== undefined && claimsSignOut) {
    await signOut(c, user, deviceId, device)
  } else if (user !== undefined && device !== undefined) {
    await lockOut(c, user, deviceId, device)
  } else {
    await deleteFromList(c, deviceId) // There is no login to end.
  }

  return c.json({ wasListed: device !== undefined })
}

/** Resolves to undefined if the edge needs no tokens, or the caller's token names no user. */
async function findCallingUser(c: EdgeContext): Promise<CallingUser | undefined> {
  const userId = c.get('userId')
  if (userId === undefined) {
    return undefined
  }

  return { userId, entry: await getDirectoryShard(c, userId).entry(userId) }
}

/**
 * Removing a device ends its login. A thief with an old login could use that to end each new login
 * of the owner, so a device that has just logged in can be removed only from a login that is recent
 * too. Without the time of both logins, there is nothing to compare.
 */
function isLoginProtected(c: EdgeContext, device: ListedDevice): boolean {
  const callerLoggedInAtMs = callerLoginMs(c)
  const targetLoggedInAtMs = device.loggedInAtMs
  if (!callerLoggedInAtMs || !targetLoggedInAtMs) {
    return false
  }

  return !mayEndLogin({ caller: callerLoggedInAtMs, target: targetLoggedInAtMs }, Date.now())
}

/** Ends the login of a device that leaves by itself, even if it is no longer listed. */
async function signOut(
  c: EdgeContext,
  { userId }: CallingUser,
  deviceId: string,
  device: ListedDevice | undefined,
): Promise<void> {
  const loginToEnd = device === undefined ? callerLoginMs(c) : device.loggedInAtMs

  await revokeAccess(c, { userId, reason: 'signed-out', beforeMs: issuedAtMs(c), loginToEnd })
  await deleteFromList(c, deviceId)
}

/** Ends the login of another device, which may have been stolen, and undoes what it has used up. */
async function lockOut(
  c: EdgeContext,
  { userId, entry }: CallingUser,
  deviceId: string,
  { loggedInAtMs: loginToEnd }: ListedDevice,
): Promise<void> {
  await revokeAccess(c, { userId, reason: 'device-removed', beforeMs: issuedAtMs(c), loginToEnd })
  await deleteFromList(c, deviceId)

  // The stolen device may have used up the user's storage budget or caused a ban, so we refill the
  // part of the budget that is reserved for recovery, and lift the ban. One token can remove
  // several devices, but only its first removal does this, or a thief could refill repeatedly.
  const isNewerThanLastRevocation = entry !== undefined && issuedAtMs(c) > entry.tokensFromMs
  if (isNewerThanLastRevocation) {
    await refillReserveAndUnban(c, userId, { cause: 'tokens' })
  }
}

async function deleteFromList(c: EdgeContext, deviceId: string): Promise<void> {
  await findDeviceStore(c)?.remove(c, callerId(c), deviceId, 'device-removed')
}

function callerLoginMs(c: EdgeContext): number | undefined {
  return c.get('access')?.loggedInAt?.getTime()
}
