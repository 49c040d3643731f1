// Enrols identities and devices in the user directory. Enrolling a new identity for a known user
// replaces the old one. protocol/users/directory.ts has the rules.
//
// All of a user's devices share one identity, and thus one peer id. The directory is sharded: the
// shard of the user id holds the user's entry, and the shard of the peer id holds a *claim*, which
// says whose identity that is.
//
// A user replaces their identity if a device was stolen, because the thief then has its key. Part
// of a user's storage budget is kept as a *reserve* for this. A *guest* is a caller whose token
// names no user.

import { presentedDeviceKey } from '../../protocol/core/access/device-key.ts'
import { fromBase64url } from '../../protocol/core/base/encoding.ts'
import { type PeerId, peerIdText } from '../../protocol/core/identity/peer-id.ts'
import {
  type Applicant,
  type EnrolRequest,
  enrol,
  entryCost,
  isEnrolRefusal,
  isRevoked,
  type UserEntry,
} from '../../protocol/users/directory.ts'
import { hash } from '../core/admission-context.ts'
import { pay } from '../core/budget.ts'
import type { EdgeContext } from '../core/feature.ts'
import { refuse, refuseWith } from '../core/refusal.ts'
import { callerId, callerMayReplace, issuedAtMs } from './caller.ts'
import { findDeviceStore } from './devices.ts'
import { getUserShard, invalidateCachedUser } from './directory.ts'
import { isUserRefusal, type UserRefusal, userRefusal } from './refusals.ts'
import { revokeAccess } from './revocation.ts'

export async function enrolCaller(c: EdgeContext, request: EnrolRequest): Promise<Response> {
  const userId = c.get('userId')
  const id = callerId(c)

  if (userId === undefined) {
    await enrolGuest(c, id)
    return c.json({})
  }

  // The caller must prove that it is the device that it names. Otherwise one device could record
  // its own login in another device's entry.
  if (request.device !== (await provenDeviceId(c))) {
    return refuse(c, 403, 'not-allowed', "this needs the device's key")
  }

  const applicant = {
    userId,
    id,
    issuedAtMs: issuedAtMs(c),
    loggedInAtMs: c.get('access')?.loggedInAt?.getTime(),
    mayReplace: callerMayReplace(c),
  }

  // The token was checked against a cache, which may not show a recent revocation. We check again
  // with fresh data, so that a stolen device that has just lost access cannot spend the reserve.
  const standing = await getUserShard(c, userId).standing(userId)
  if (isRevoked(applicant, standing)) {
    return refuseWith(c, userRefusal('token-expired'))
  }

  const before = standing.entry

  // After a theft, the user must be able to enrol a new device and a new identity even if the thief
  // has used up the storage budget. A user who is already enrolled may therefore use the reserve.
  c.set('mayUseReserve', before !== undefined)

  const entry = await writeEntry(c, before, applicant, request)
  if (isUserRefusal(entry)) {
    return refuseWith(c, userRefusal(entry))
  }

  const isNewIdentity = before?.id !== id
  if (isNewIdentity) {
    invalidateCachedUser(c, userId, [id, ...entry.previousIds])
  }

  // If the caller asks for a replacement that has already happened, it may have been interrupted.
  if (isNewIdentity || request.replaces === 'any') {
    await retirePreviousIdentity(c, entry, { isRepeated: !isNewIdentity })
  }

  const refusal = await findDeviceStore(c)?.add(c, id, request.device)
  if (refusal !== undefined) {
    return refuseWith(c, userRefusal(refusal))
  }

  return c.json({ user: { userId, id, previousIds: entry.previousIds, note: entry.note } })
}

/** Resolves to the user's entry after the enrolment, or to the reason why that is refused. */
async function writeEntry(
  c: EdgeContext,
  before: UserEntry | undefined,
  applicant: Applicant,
  request: EnrolRequest,
): Promise<UserEntry | UserRefusal> {
  const { userId, id } = applicant

  // The user's shard makes the real decision. We first apply the same rules to our copy of the
  // entry, so that a refused enrolment writes nothing and leaves no claim on the identity.
  const predicted = enrol(before, applicant, request, Date.now())
  const isUnchanged = predicted === before
  if (isEnrolRefusal(predicted) || isUnchanged) {
    return predicted
  }

  await pay(c, entryCost(c.get('bytes').length))

  // The identity's shard records its user first, so that two users cannot enrol the same one.
  const claimant = await getUserShard(c, id).claim(id, userId, request.keys)
  if (claimant !== userId) {
    return 'identity-foreign'
  }

  return getUserShard(c, userId).enrol(applicant, request)
}

/**
 * Ends a replacement by revoking the old identity's access and removing its devices. If that was
 * interrupted, a repeated request finds those devices still listed, and finishes the work.
 */
async function retirePreviousIdentity(
  c: EdgeContext,
  { userId, previousIds, tokensFromMs }: UserEntry,
  { isRepeated }: { readonly isRepeated: boolean },
): Promise<void> {
  const previousId = previousIds.at(-1)
  if (previousId === undefined) {
    return
  }

  const devices = findDeviceStore(c)
  const isFinished = isRepeated && (await devices?.list(c, previousId))?.length === 0
  if (!isFinished) {
    await revokeAccess(c, { userId, reason: 'identity-replaced', beforeMs: tokensFromMs })
  }

  await devices?.retire(c, previousId)
}

/**
 * Enrols a user on behalf of the application's server. A user who has enrolled in the meantime
 * stays as it is. The entry is written last, so that an interrupted call can be repeated.
 */
export async function enrolWithoutDevice(
  c: EdgeContext,
  { userId, id, keys }: { readonly userId: string; readonly id: PeerId; readonly keys: string },
): Promise<void> {
  await findDeviceStore(c)?.prepare(c, id)
  await getUserShard(c, id).claim(id, userId, keys)

  const applicant = { userId, id, issuedAtMs: Date.now(), mayReplace: false }
  await getUserShard(c, userId).enrol(applicant, { device: id, replaces: [] })
  invalidateCachedUser(c, userId, [id])
}

/**
 * Records that a peer id belongs to a guest. The recipient of mail cannot see the sender's token,
 * and asks the directory who the sender is. Without this record, a user could pose as a guest by
 * sending mail with a key that they never enrol.
 */
async function enrolGuest(c: EdgeContext, id: PeerId): Promise<void> {
  // A token without a list of rights has all of them.
  const access = c.get('access')
  const mayMail = access !== undefined && (access.rights?.includes('mail') ?? true)
  if (!mayMail || (await getUserShard(c, id).isGuest(id))) {
    return
  }

  await pay(c, entryCost(0))
  await getUserShard(c, id).addGuest(id)
}

/** A device's id is the hash of the secret key that it presents. */
async function provenDeviceId(c: EdgeContext): Promise<PeerId> {
  const key = fromBase64url(presentedDeviceKey(c.req.raw.headers)) ?? new Uint8Array()
  return peerIdText(await hash.sha256(key))
}
