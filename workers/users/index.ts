// The routes of the user directory, and those with which an identity lists and removes its devices,
// or vouches for a newcomer.

import { DEVICE_KEY_HEADER, presentedDeviceKey } from '../../protocol/core/access/device-key.ts'
import { fromBase64url } from '../../protocol/core/base/encoding.ts'
import { fixedLimits } from '../../protocol/core/edge/settings/fixed-limits.ts'
import { readSettings } from '../../protocol/core/edge/settings/setting-types.ts'
import { type PeerId, peerIdText } from '../../protocol/core/identity/peer-id.ts'
import { parsePeerId } from '../../protocol/core/identity/peer-id-codec.ts'
import {
  type EnrolRequest,
  enrol,
  entryCost,
  isFresh,
  isRevoked,
  KEYS_LENGTH,
  lookupsOf,
  mayReplaceIdentity,
  NOTE_BYTES_MAX,
  PREVIOUS_IDS_MAX,
} from '../../protocol/users/directory.ts'
import { mayEndLogin } from '../../protocol/users/logins.ts'
import { VOUCH_AFTER_MS, VOUCHER_COST, VOUCHER_SETTINGS } from '../../protocol/users/vouchers.ts'
import { makeVoucher } from '../core/admission.ts'
import { hash } from '../core/admission-context.ts'
import { paidWrite, pay, payerOf } from '../core/budget.ts'
import type { EdgeContext, EdgeFeature, Routes } from '../core/feature.ts'
import { refuse } from '../core/refusal.ts'
import * as s from '../core/schema.ts'
import {
  admitUser,
  entryChanged,
  issuedAtMs,
  ownerOf,
  refusalOf,
  shardOf,
  type UserRefusal,
} from './admission.ts'
import { type Revocation, revokeAccess, undoAbuse } from './revocation.ts'

export { entryChanged, issuedAtMs, type Revocation, refusalOf, revokeAccess, shardOf }

const Device = s.object(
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

const devicesOf = (c: EdgeContext) => c.get('features').find(({ devices }) => devices)?.devices
const mayReplace = (c: EdgeContext) => mayReplaceIdentity(c.get('access') ?? {})
const callerOf = (c: EdgeContext) => peerIdText(c.get('pass').subject)

const record = { userId: s.text(), id: s.peerId, previousIds: s.list(s.peerId) }
const note = s.optional(
  s.text({ pattern: '^[\\w-]*$', maxLength: Math.ceil((NOTE_BYTES_MAX * 4) / 3) }),
)
const keys = s.optional(
  s.described(
    "An identity's signed public keys",
    s.text({ pattern: '^[\\w-]*$', maxLength: KEYS_LENGTH }),
  ),
)
const query = { network: s.networkName }

const routes: Routes = {
  'GET /v1/users': {
    summary: 'Look up a user by user id, or by the peer id of a current or replaced identity',
    access: {},
    priority: 'normal',
    query: {
      ...query,
      userId: s.text({ maxLength: 512 }),
      peer: s.peerId,
      keysOf: s.described('Return only the published keys of this identity', s.peerId),
      withDevice: s.described('Also return the most recently seen device', s.only('1')),
    },
    responses: {
      200: s.json(
        'The user, if one has enrolled',
        s.object({
          user: s.optional(s.object(record, 'User')),
          isGuest: s.optional(s.described('The peer may send mail without a user', s.flag)),
          replacedAtMs: s.optional(s.described('When this peer id was replaced', s.ms)),
          keys,
          deviceId: s.optional(s.peerId),
        }),
      ),
    },
    handler: findUser,
  },
  'PUT /v1/users/me': {
    summary: "Enrol the caller's identity and device for the user that its token names",
    access: {},
    query,
    headers: {
      [DEVICE_KEY_HEADER]: s.described(
        "The secret whose SHA-256 is the device's id",
        s.base64urlOf(32),
      ),
    },
    body: s.json(
      'The device, and what it may replace',
      s.object({
        device: s.peerId,
        replaces: s.anyOf(s.only('any'), s.list(s.peerId, { maxItems: PREVIOUS_IDS_MAX })),
        note,
        keys,
      }),
    ),
    bytesMax: 6 * NOTE_BYTES_MAX,
    responses: {
      200: s.json(
        "The caller's entry, if it is a user",
        s.object({ user: s.optional(s.object({ ...record, note })) }),
      ),
    },
    errors: {
      400: ['malformed'],
      403: ['token-stale', 'device-removed', 'not-allowed'],
      409: ['identity-conflict', 'too-many-devices'],
    },
    handler: enrolCaller,
  },
  'GET /v1/devices': {
    summary: "List the devices of the caller's identity",
    access: { isForRecovery: true },
    priority: 'high',
    query,
    responses: {
      200: s.json('The devices', s.object({ devices: s.list(Device), mayReplace: s.flag })),
    },
    handler: async (c) =>
      c.json({
        devices: (await devicesOf(c)?.list(c, callerOf(c))) ?? [],
        mayReplace: mayReplace(c),
      }),
  },
  'DELETE /v1/devices/:id': {
    summary: "Remove a device of the caller's identity, and revoke the user's earlier tokens",
    access: { isForRecovery: true },
    priority: 'high',
    path: { id: s.peerId },
    query: {
      ...query,
      isSelf: s.described('The caller is this device, and is signing out', s.only('1')),
    },
    responses: { 200: s.json('The device is no longer listed', s.object({ wasListed: s.flag })) },
    errors: { 403: ['token-stale', 'not-allowed'] },
    handler: removeDevice,
  },
  'POST /v1/vouchers/:peer': {
    summary: 'Vouch for a newcomer, who can then get a pass without proof of work',
    access: {},
    path: { peer: s.peerId },
    query,
    responses: {
      200: s.json('A voucher that is valid for ten minutes', s.object({ voucher: s.base64url })),
    },
    errors: { 403: ['not-allowed'], 429: ['quota'] },
    handler: vouch,
  },
}

async function findUser(c: EdgeContext): Promise<Response> {
  const [access, { userId = '', peer, withDevice, keysOf }] = [c.get('access'), c.req.query()]
  if (access === undefined) {
    return c.json({ isGuest: true })
  }

  const { byUser, byPeer } = lookupsOf(access)

  // A client asks for the user of every peer that it deals with. To a token that may not know, such
  // a peer is simply a stranger.
  if (!byUser) {
    return peer
      ? c.json({})
      : refuse(
          c,
          403,
          'not-allowed',
          "looking up users needs the right 'mail', or a `userId` with a room or document",
        )
  }

  if (keysOf !== undefined) {
    return c.json({ keys: await shardOf(c, keysOf).keysOf(keysOf as PeerId) })
  }

  const entry = await (peer === undefined
    ? shardOf(c, userId).entry(userId)
    : ownerOf(c, peer as PeerId))
  const devices = entry && withDevice ? await devicesOf(c)?.list(c, entry.id) : undefined
  const deviceId = devices
    ?.filter(({ replacedAtMs }) => replacedAtMs === undefined)
    .sort((a, b) => b.seenAtMs - a.seenAtMs)[0]?.id

  if (peer !== undefined && !byPeer) {
    return c.json({ deviceId })
  }

  if (peer !== undefined && entry === undefined) {
    return c.json({ isGuest: await shardOf(c, peer).isGuest(peer as PeerId) })
  }

  return c.json({
    user: entry && { userId: entry.userId, id: entry.id, previousIds: entry.previousIds },
    replacedAtMs: peer === undefined ? undefined : entry?.retiredAtMs?.[peer],
    deviceId,
  })
}

/**
 * Mail does not show its sender's token. So we record which keys belong to guests, or a user could
 * pass for one by writing with a key that it never enrols.
 */
async function enrolGuest(c: EdgeContext, id: PeerId): Promise<void> {
  const access = c.get('access')
  const mayMail = access !== undefined && (access.rights?.includes('mail') ?? true)
  if (!mayMail || (await shardOf(c, id).isGuest(id))) {
    return
  }

  await pay(c, entryCost(0))
  await shardOf(c, id).addGuest(id)
}

async function provenDeviceOf(c: EdgeContext): Promise<PeerId> {
  const key = fromBase64url(presentedDeviceKey(c.req.raw.headers)) ?? new Uint8Array()
  return peerIdText(await hash.sha256(key))
}

async function enrolCaller(c: EdgeContext): Promise<Response> {
  const [userId, id, request] = [c.get('userId'), callerOf(c), c.get('body') as EnrolRequest]
  if (userId === undefined) {
    await enrolGuest(c, id)
    return c.json({})
  }

  // Otherwise a device could put its own login on another one's record.
  if (request.device !== (await provenDeviceOf(c))) {
    return refuse(c, 403, 'not-allowed', "this needs the device's key")
  }

  const applicant = {
    userId,
    id,
    issuedAtMs: issuedAtMs(c),
    loggedInAtMs: c.get('access')?.loggedInAt?.getTime(),
    mayReplace: mayReplace(c),
  }

  // The request was admitted through a cache, but a revoked thief must not touch the reserve.
  const standing = await shardOf(c, userId).standing(userId)
  if (isRevoked(applicant, standing)) {
    return refuse(c, ...refusalOf('token-expired'))
  }

  const before = standing.entry

  // The owner of a stolen device needs a new device and a new identity, whatever the thief spends.
  c.set('mayUseReserve', before !== undefined)

  // The rules are applied here first, so that a refused enrolment writes nothing and leaves no
  // claim on the identity.
  let entry = enrol(before, applicant, request, Date.now())
  if (typeof entry !== 'string' && entry !== before) {
    await pay(c, entryCost(c.get('bytes').length))

    if ((await shardOf(c, id).claim(id, userId, request.keys)) !== userId) {
      return refuse(c, ...refusalOf('identity-foreign'))
    }

    entry = await shardOf(c, userId).enrol(applicant, request)
  }

  if (typeof entry === 'string') {
    return refuse(c, ...refusalOf(entry))
  }

  const [devices, previousId] = [devicesOf(c), entry.previousIds.at(-1)]
  if (before?.id !== id) {
    entryChanged(c, userId, [id, ...entry.previousIds])
  }

  // A repeated request finishes a replacement that was interrupted here.
  if (previousId !== undefined && (before?.id !== id || request.replaces === 'any')) {
    const isFinished = before?.id === id && (await devices?.list(c, previousId))?.length === 0
    if (!isFinished) {
      await revokeAccess(c, { userId, reason: 'identity-replaced', beforeMs: entry.tokensFromMs })
    }

    await devices?.retire(c, previousId)
  }

  const refusal = await devices?.add(c, id, request.device)
  if (refusal !== undefined) {
    return refuse(c, ...refusalOf(refusal))
  }

  return c.json({ user: { userId, id, previousIds: entry.previousIds, note: entry.note } })
}

export async function isEnrolled(c: EdgeContext, userId: string): Promise<boolean> {
  return (await shardOf(c, userId).entry(userId)) !== undefined
}

/**
 * Enrols a user on behalf of the application's server. A user who has enrolled in the meantime
 * stays as it is. The entry is written last, so that an interrupted call can be repeated.
 */
export async function enrolWithoutDevice(
  c: EdgeContext,
  { userId, id, keys }: { readonly userId: string; readonly id: PeerId; readonly keys: string },
): Promise<void> {
  await devicesOf(c)?.prepare(c, id)
  await shardOf(c, id).claim(id, userId, keys)

  const applicant = { userId, id, issuedAtMs: Date.now(), mayReplace: false }
  await shardOf(c, userId).enrol(applicant, { device: id, replaces: [] })
  entryChanged(c, userId, [id])
}

async function removeDevice(c: EdgeContext): Promise<Response> {
  const [userId, id, device, devices] = [
    c.get('userId'),
    callerOf(c),
    c.req.param('id') ?? '',
    devicesOf(c),
  ]

  const entry = userId === undefined ? undefined : await shardOf(c, userId).entry(userId)
  if (userId !== undefined && !isFresh(issuedAtMs(c), Date.now(), entry?.tokensFromMs)) {
    return refuse(c, ...refusalOf('token-stale'))
  }

  const listed = (await devices?.list(c, id))?.find((each) => each.id === device)
  const wasListed = listed !== undefined

  const callerMs = c.get('access')?.loggedInAt?.getTime()
  const targetMs = listed?.loggedInAtMs
  if (callerMs && targetMs && !mayEndLogin({ callerMs, targetMs }, Date.now())) {
    const problem =
      'only a login of the last ten minutes can remove a device that has just logged in'
    return refuse(c, 403, 'not-allowed', `${problem}; log in again, or sign out everywhere`)
  }

  // Adding the device has paid for its removal, so a thief cannot prevent that by using up the
  // user's budget.
  if (!wasListed) {
    await pay(c, entryCost(0))
  }

  // A revocation disturbs all of the user's devices, so it must cost a device or a login.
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

  await devices?.remove(c, id, device, 'device-removed')

  // A thief who has only one token can revoke nothing with it for a second time.
  const hasRevokedMore = entry !== undefined && entry.tokensFromMs < issuedAtMs(c)
  if (wasListed && hasRevokedMore && !isSelf) {
    await undoAbuse(c, entry.userId, { cause: 'tokens' })
  }

  return c.json({ wasListed })
}

async function vouch(c: EdgeContext): Promise<Response> {
  const quota = readSettings(VOUCHER_SETTINGS, c.env as object).VOUCHERS_PER_DAY
  const afterMs = fixedLimits({ VOUCH_AFTER_MS }, c.env).VOUCH_AFTER_MS
  if (quota === 0) {
    return refuse(c, 403, 'not-allowed', 'vouching is off, because VOUCHERS_PER_DAY is 0')
  }

  const devices = (await devicesOf(c)?.list(c, callerOf(c))) ?? []
  if (!devices.some(({ enrolledAtMs }) => enrolledAtMs <= Date.now() - afterMs)) {
    return refuse(
      c,
      403,
      'not-allowed',
      `to vouch, an identity must have had a mailbox for ${afterMs} ms`,
    )
  }

  const accounts = [callerOf(c), `payer ${(await payerOf(c)) ?? callerOf(c)}`]
  if (
    !(await paidWrite(
      c,
      VOUCHER_COST,
      () => shardOf(c, 'vouchers').takeVoucher(accounts, quota),
      Boolean,
    ))
  ) {
    return refuse(c, 429, 'quota', "today's vouchers are used up; there are new ones at 00:00 UTC")
  }

  return c.json({ voucher: await makeVoucher(c, parsePeerId(c.req.param('peer') ?? '')) })
}

export const users: EdgeFeature = {
  name: 'users',
  routes,
  settings: VOUCHER_SETTINGS,
  checkAccess: admitUser,
}
