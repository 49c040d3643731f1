// Lists and removes the devices of the caller's identity. The list itself belongs to the feature
// that provides a `DeviceStore`, which is mail.

import * as v from 'valibot'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import { isFresh, type UserEntry } from '../../../protocol/features/users/directory.ts'
import { mayEndLogin } from '../../../protocol/features/users/logins.ts'
import type { EdgeContext, Routes } from '../../core/feature.ts'
import { pay } from '../../core/payments.ts'
import { refuse, refuseWith } from '../../core/refusal.ts'
import { type Json, route } from '../../core/route.ts'
import * as s from '../../core/schema.ts'
import {
  callerId,
  callerMayReplace,
  issuedAtMs,
  type UserRefusal,
  userRefusal,
} from './admission.ts'
import { entryCost, getDirectoryShard } from './directory.ts'
import { refillReserveAndUnban, revokeAccess } from './revocation.ts'

const Device = s.titled('Device', {
  id: s.peerId,
  name: v.string(),
  loggedInAtMs: v.optional(s.ms),
  enrolledAtMs: s.ms,
  seenAtMs: s.ms,
  replacedAtMs: s.described('When another device took its mailbox', v.optional(s.ms)),
})

/**
 * The one list of an identity's devices. Mail keeps it, because a device's position in the list
 * selects its mailbox.
 */
export interface DeviceStore {
  list(c: EdgeContext, owner: PeerId): Promise<readonly Json<typeof Device>[]>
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
    isSelf?: boolean,
  ): Promise<void>
  /** Removes all devices of a replaced identity, and refuses further mail for it. */
  retire(c: EdgeContext, owner: PeerId): Promise<void>
}

declare module '../../core/feature.ts' {
  interface EdgeFeature {
    readonly devices?: DeviceStore
  }
}

/** Returns undefined if the edge runs without mail, and so tracks no devices. */
export function findDeviceStore(c: EdgeContext): DeviceStore | undefined {
  return c.get('features').find((feature) => feature.devices)?.devices
}

/** Neither a ban nor the peer's rate limit applies, because a thief could cause both. */
const EVEN_IF_BANNED = { isForRecovery: true }

export const deviceRoutes: Routes = {
  'GET /v1/devices': route({
    summary: "List the devices of the caller's identity",
    access: EVEN_IF_BANNED,
    priority: 'high',
    query: { network: s.network },
    responses: {
      200: s.json('The devices', v.object({ devices: v.array(Device), mayReplace: v.boolean() })),
    },
    /** The answer also says whether the caller's token allows replacing the identity. */
    async handler(c) {
      const devices = await findDeviceStore(c)?.list(c, callerId(c))
      return c.json({ devices: devices ?? [], mayReplace: callerMayReplace(c) })
    },
  }),
  // This is how a device signs out, and how a user locks out a thief who has stolen one. The thief
  // can call the same route, which is the reason for the checks.
  'DELETE /v1/devices/:id': route({
    summary: "Remove a device of the caller's identity, and revoke the user's earlier tokens",
    access: EVEN_IF_BANNED,
    priority: 'high',
    path: { id: s.peerId },
    query: {
      network: s.network,
      isSelf: s.described(
        'The caller is this device, and is signing out',
        v.optional(v.literal('1')),
      ),
    },
    responses: {
      200: s.json('The device is no longer listed', v.object({ wasListed: v.boolean() })),
    },
    errors: { 403: ['token-stale', 'not-allowed'] },
    async handler(c) {
      const deviceId = c.req.valid('param').id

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
      // thief cannot prevent the removal by using up the user's allowance. Any other pays now.
      if (device === undefined) {
        const emptyEntryCost = entryCost(0)
        await pay(c, emptyEntryCost)
      }

      // The caller says whether it is removing itself. We need not verify that, because a sign-out
      // passes the same checks as a lock-out, and only leaves out measures that protect the user.
      const claimsSignOut = c.req.valid('query').isSelf === '1'

      if (user !== undefined && claimsSignOut) {
        await signOut(c, user, deviceId, device)
      } else if (user !== undefined && device !== undefined) {
        await lockOut(c, user, deviceId, device)
      } else {
        await deleteFromList(c, deviceId, { isSelf: claimsSignOut }) // There is no login to end.
      }

      return c.json({ wasListed: device !== undefined })
    },
  }),
}

// ---- removing a device --------------------------------------------------------------------------

interface CallingUser {
  readonly userId: string
  /** The user's entry in the directory, as it was before this request. */
  readonly entry: UserEntry | undefined
}

interface ListedDevice {
  /** When the device's login began, if the application says so. This identifies the login. */
  readonly loggedInAtMs?: number | undefined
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
  await deleteFromList(c, deviceId, { isSelf: true })
}

/** Ends the login of another device, which may have been stolen, and undoes what it has used up. */
async function lockOut(
  c: EdgeContext,
  { userId, entry }: CallingUser,
  deviceId: string,
  { loggedInAtMs: loginToEnd }: ListedDevice,
): Promise<void> {
  await revokeAccess(c, { userId, reason: 'device-removed', beforeMs: issuedAtMs(c), loginToEnd })
  await deleteFromList(c, deviceId, { isSelf: false })

  // The stolen device may have used up the user's allowance or caused a ban, so we refill the
  // part of the allowance that is reserved for recovery, and lift the ban. One token can remove
  // several devices, but only its first removal does this, or a thief could refill repeatedly.
  const isNewerThanLastRevocation = entry !== undefined && issuedAtMs(c) > entry.tokensFromMs
  if (isNewerThanLastRevocation) {
    await refillReserveAndUnban(c, userId, { cause: 'tokens' })
  }
}

async function deleteFromList(c: EdgeContext, deviceId: string, { isSelf }: { isSelf: boolean }) {
  await findDeviceStore(c)?.remove(c, callerId(c), deviceId, 'device-removed', isSelf)
}

function callerLoginMs(c: EdgeContext): number | undefined {
  return c.get('access')?.loggedInAt?.getTime()
}
