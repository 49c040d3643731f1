// Enrols identities and devices in the user directory. Enrolling a new identity for a known user
// replaces the old one. protocol/features/users/directory.ts has the rules.

import * as v from 'valibot'
import { DEVICE_KEY_HEADER, presentedDeviceKey } from '../../../protocol/core/access/device-key.ts'
import { fromBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { lazy } from '../../../protocol/core/base/promises.ts'
import { KIB } from '../../../protocol/core/base/units.ts'
import { type PeerId, peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import {
  type Applicant,
  applyEnrolment,
  type EnrolRequest,
  isEnrolRefusal,
  isRevoked,
  type UserEntry,
} from '../../../protocol/features/users/directory.ts'
import { NOTE_BYTES_MAX, PREVIOUS_IDS_MAX } from '../../../protocol/features/users/limits.ts'
import { hash } from '../../core/edge-keys.ts'
import type { EdgeContext, Routes } from '../../core/feature.ts'
import { pay } from '../../core/payments.ts'
import { refuse, refuseWith } from '../../core/refusal.ts'
import { type RouteContext, route } from '../../core/route.ts'
import * as s from '../../core/schema.ts'
import {
  AUTHENTICATED,
  callerId,
  callerMayReplace,
  issuedAtMs,
  isUserRefusal,
  type UserRefusal,
  userRefusal,
} from './admission.ts'
import { findDeviceStore } from './devices.ts'
import {
  currentUserState,
  entryCost,
  getDirectoryShard,
  invalidateCachedUser,
} from './directory.ts'
import { keys, userFields } from './lookup.ts'
import { revokeAccess } from './revocation.ts'

/** The keys, the longest note and the longest list of identities take about 16 KiB as JSON. */
const ENROLMENT_BYTES_MAX = 24 * KIB

/** Data that a replacement of the identity leaves for the user's other devices, in base64url. */
const note = v.optional(
  v.pipe(v.string(), v.maxLength(Math.ceil((NOTE_BYTES_MAX * 4) / 3)), v.regex(/^[\w-]*$/)),
)
const Enrolment = s.strictObject({
  device: s.peerId,
  // The identities that the caller's may replace: whichever the user has, or one of those listed.
  replaces: v.union([v.literal('any'), v.pipe(v.array(s.peerId), v.maxLength(PREVIOUS_IDS_MAX))]),
  note,
  keys,
})

const responses = {
  200: s.json(
    "The caller's entry, if it is a user",
    v.object({ user: v.optional(v.object({ ...userFields, note })) }),
  ),
}

export const enrolmentRoutes: Routes = {
  'PUT /v1/users/me': route({
    summary: "Enrol the caller's identity and device for the user that its token names",
    access: { ...AUTHENTICATED, issuesPass: true },
    query: { network: s.network },
    headers: {
      [DEVICE_KEY_HEADER]: s.described(
        "The secret whose SHA-256 is the device's id",
        v.optional(s.base64urlBytes(32)),
      ),
    },
    body: s.json('The device, and what it may replace', Enrolment),
    bytesMax: ENROLMENT_BYTES_MAX,
    responses,
    errors: {
      400: ['malformed'],
      403: ['token-stale', 'device-removed', 'not-allowed'],
      409: ['identity-conflict', 'too-many-devices'],
    },
    handler: (c) => enrolCaller(c, c.req.valid('json')),
  }),
}

async function enrolCaller(
  c: RouteContext<{ responses: typeof responses }>,
  request: EnrolRequest,
): Promise<Response> {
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

  // This is not cached, so that a stolen device that has just lost access cannot spend the reserve.
  const { entry: existingEntry, ...revocations } = await currentUserState(c, userId)
  if (isRevoked(applicant, revocations)) {
    return refuseWith(c, userRefusal('token-expired'))
  }

  // After a theft, the user must be able to enrol a new device and a new identity even if the thief
  // has used up the allowance. For a known user, all writes of this request may therefore be
  // paid from the reserve. `pay` and the device store read that from the context.
  c.set('mayUseReserve', existingEntry !== undefined)

  // The user's shard makes the real decision. We first apply the same rules to our copy of the
  // entry, so that a refused enrolment writes nothing and leaves no claim on the identity.
  const predicted = applyEnrolment(existingEntry, applicant, request, Date.now())
  if (isEnrolRefusal(predicted)) {
    return refuseWith(c, userRefusal(predicted))
  }

  // A user's first device need not wait for the entry, because an identity that belongs to no user
  // may open its mailbox anyway.
  const addDevice = lazy(async () => findDeviceStore(c)?.add(c, id, request.device))
  const isNewIdentity = existingEntry?.id !== id
  const [entry] = await Promise.all([
    isNewIdentity ? writeEntry(c, applicant, request) : predicted,
    existingEntry === undefined ? addDevice() : undefined,
  ])
  if (isUserRefusal(entry)) {
    return refuseWith(c, userRefusal(entry))
  }

  if (isNewIdentity) {
    invalidateCachedUser(c, userId, [id, ...entry.previousIds])
    await retirePreviousIdentity(c, entry)
  } else if (request.replaces === 'any') {
    // The entry already names the new identity, yet the client still asks to replace the old one.
    // Its earlier request may have been interrupted after writing the entry.
    await resumeRetirement(c, entry)
  }

  const refusal = await addDevice()
  if (refusal !== undefined) {
    return refuseWith(c, userRefusal(refusal))
  }

  return c.json({ user: { userId, id, previousIds: entry.previousIds, note: entry.note } })
}

/** Resolves to the user's entry after the enrolment, or to the reason why that is refused. */
async function writeEntry(
  c: EdgeContext,
  applicant: Applicant,
  request: EnrolRequest,
): Promise<UserEntry | UserRefusal> {
  const { userId, id } = applicant
  const requestBody = c.get('bodyBytes')
  await pay(c, entryCost(requestBody.length))

  // The identity's shard records its user first, so that two users cannot enrol the same one.
  const identityShard = getDirectoryShard(c, id)
  const claimant = await identityShard.claim(id, userId, request.keys)
  if (claimant !== userId) {
    return 'identity-foreign'
  }

  return getDirectoryShard(c, userId).enrol(applicant, request)
}

/** Revokes the access of the identity that the entry has replaced, and then removes its devices. */
async function retirePreviousIdentity(c: EdgeContext, entry: UserEntry): Promise<void> {
  const { userId, previousIds, tokensFromMs } = entry
  const previousId = previousIds.at(-1)
  if (previousId === undefined) {
    return
  }

  await revokeAccess(c, { userId, reason: 'identity-replaced', beforeMs: tokensFromMs })
  await findDeviceStore(c)?.retire(c, previousId)
}

/** Repeats `retirePreviousIdentity`, but skips the revocation if we can tell that it is done. */
async function resumeRetirement(c: EdgeContext, entry: UserEntry): Promise<void> {
  const previousId = entry.previousIds.at(-1)

  // An edge without mail has no device store, and so nothing by which we could tell.
  const store = findDeviceStore(c)
  if (previousId === undefined || store === undefined) {
    return retirePreviousIdentity(c, entry)
  }

  // The devices are removed after the revocation, so an empty list shows that it has succeeded.
  // `retire` is still needed then, because it also refuses further mail for the old identity.
  const remainingDevices = await store.list(c, previousId)
  if (remainingDevices.length === 0) {
    await store.retire(c, previousId)
  } else {
    await retirePreviousIdentity(c, entry)
  }
}

/**
 * Enrols a user who has never logged in, on behalf of the application's server. The entry is
 * written last, so that an interrupted call can be repeated.
 */
export async function enrolWithoutDevice(
  c: EdgeContext,
  { userId, id, keys }: { readonly userId: string; readonly id: PeerId; readonly keys: string },
): Promise<void> {
  await findDeviceStore(c)?.prepare(c, id)

  // The server has derived this identity from the user id, so no other user can have claimed it.
  const identityShard = getDirectoryShard(c, id)
  await identityShard.claim(id, userId, keys)

  // This is refused only if the user has enrolled in the meantime, and then has an entry already.
  const applicant = { userId, id, issuedAtMs: Date.now(), mayReplace: false }
  await getDirectoryShard(c, userId).enrol(applicant, { replaces: [] })
  invalidateCachedUser(c, userId, [id])
}

/**
 * Records that a peer id belongs to a guest. The recipient of mail cannot see the sender's token,
 * and asks the directory who the sender is. Without this record, a user could pose as a guest by
 * sending mail with a key that they never enrol.
 */
async function enrolGuest(c: EdgeContext, id: PeerId): Promise<void> {
  const access = c.get('access')
  if (access === undefined) {
    return
  }

  // A token without a list of rights has all of them.
  const mayMail = access.rights?.includes('mail') ?? true
  if (!mayMail || (await getDirectoryShard(c, id).isGuest(id))) {
    return
  }

  await pay(c, entryCost(0))
  await getDirectoryShard(c, id).addGuest(id)
}

/** A device's id is the hash of the secret key that it presents, in the format of a peer id. */
async function provenDeviceId(c: EdgeContext): Promise<PeerId> {
  const key = fromBase64url(presentedDeviceKey(c.req.raw.headers)) ?? new Uint8Array()
  return peerIdText(await hash.sha256(key))
}
