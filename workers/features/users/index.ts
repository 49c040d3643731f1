// The routes of the user directory, and those with which an identity lists and removes its devices,
// or vouches for a newcomer.

import { DEVICE_KEY_HEADER } from '../../../protocol/core/access/device-key.ts'
import { KIB } from '../../../protocol/core/base/units.ts'
import { NOTE_BYTES_MAX, PREVIOUS_IDS_MAX } from '../../../protocol/features/users/limits.ts'
import { KEYS_LENGTH } from '../../../protocol/features/users/published-keys.ts'
import { VOUCHER_SETTINGS } from '../../../protocol/features/users/vouchers.ts'
import type { EdgeFeature, Routes } from '../../core/feature.ts'
import * as s from '../../core/schema.ts'
import { getBody } from '../../routing/validation.ts'
import { admitUser } from './admission.ts'
import { Device, listDevices, removeDevice } from './devices.ts'
import { enrolCaller } from './enrolment.ts'
import { findUser } from './lookup.ts'
import { vouch } from './vouchers.ts'

export { issuedAtMs, userRefusal } from './admission.ts'
export type { DeviceStore } from './devices.ts'
export { getDirectoryShard, invalidateCachedUser } from './directory.ts'
export { enrolWithoutDevice } from './enrolment.ts'
export { isEnrolled } from './lookup.ts'
export { eraseUser, isErased, type Revocation, revokeAccess } from './revocation.ts'

/** The caller needs a pass and, on an edge with access control, a token with any right. */
const AUTHENTICATED = {}
/** The same, but neither a ban nor the peer's rate limit applies, as a thief could cause both. */
const AUTHENTICATED_EVEN_IF_BANNED = { isForRecovery: true }

/** The keys, the longest note and the longest list of identities take about 16 KiB as JSON. */
const ENROLMENT_BYTES_MAX = 24 * KIB

const userFields = { userId: s.text(), id: s.peerId, previousIds: s.list(s.peerId) }
/** Data that a replacement of the identity leaves for the user's other devices, in base64url. */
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

const Enrolment = s.object({
  device: s.checkedPeerId,
  // The identities that the caller's may replace: whichever the user has, or one of those listed.
  replaces: s.anyOf(s.only('any'), s.list(s.checkedPeerId, { maxItems: PREVIOUS_IDS_MAX })),
  note,
  keys,
})

const routes: Routes = {
  'GET /v1/users': {
    summary: 'Look up a user by user id, or by the peer id of a current or replaced identity',
    access: AUTHENTICATED,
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
          user: s.optional(s.object(userFields, 'User')),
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
    access: AUTHENTICATED,
    query,
    headers: {
      [DEVICE_KEY_HEADER]: s.described(
        "The secret whose SHA-256 is the device's id",
        s.base64urlBytes(32),
      ),
    },
    body: s.json('The device, and what it may replace', Enrolment),
    bytesMax: ENROLMENT_BYTES_MAX,
    responses: {
      200: s.json(
        "The caller's entry, if it is a user",
        s.object({ user: s.optional(s.object({ ...userFields, note })) }),
      ),
    },
    errors: {
      400: ['malformed'],
      403: ['token-stale', 'device-removed', 'not-allowed'],
      409: ['identity-conflict', 'too-many-devices'],
    },
    handler: (c) => enrolCaller(c, getBody(c, Enrolment)),
  },
  'GET /v1/devices': {
    summary: "List the devices of the caller's identity",
    access: AUTHENTICATED_EVEN_IF_BANNED,
    priority: 'high',
    query,
    responses: {
      200: s.json('The devices', s.object({ devices: s.list(Device), mayReplace: s.flag })),
    },
    handler: listDevices,
  },
  'DELETE /v1/devices/:id': {
    summary: "Remove a device of the caller's identity, and revoke the user's earlier tokens",
    access: AUTHENTICATED_EVEN_IF_BANNED,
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
    access: AUTHENTICATED,
    path: { peer: s.peerId },
    query,
    responses: {
      200: s.json('A voucher that is valid for ten minutes', s.object({ voucher: s.base64url })),
    },
    errors: { 403: ['not-allowed'], 429: ['quota'] },
    handler: vouch,
  },
}

export const users: EdgeFeature = {
  name: 'users',
  routes,
  settings: VOUCHER_SETTINGS,
  checkRevocation: admitUser,
}
