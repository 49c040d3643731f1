// The errors with which the edge refuses a request because of the user directory.

import type { RequestRefusal } from '../core/refusal.ts'

const ERRORS = {
  'identity-conflict': { status: 409, detail: 'this user already has another identity' },
  'identity-foreign': { status: 403, detail: 'this identity belongs to another user' },
  'identity-replaced': { status: 403, detail: 'this identity has been replaced' },
  'not-allowed': {
    status: 403,
    detail: 'replacing an identity needs a token with `mayReplaceIdentity: true`',
  },
  'device-removed': { status: 403, detail: 'this device has been removed' },
  'too-many-devices': {
    status: 409,
    detail: 'this user already has the maximum number of devices, and all are online',
  },
  'token-stale': {
    status: 403,
    detail:
      'this needs a token that was issued (`iat`) within five minutes, and after the last removal of a device',
  },
  'token-expired': {
    status: 403,
    detail: 'the token was issued before a device was removed or the identity was replaced',
  },
} as const

export type UserRefusal = keyof typeof ERRORS

export function isUserRefusal(result: object | UserRefusal): result is UserRefusal {
  return typeof result === 'string'
}

export function userRefusal(code: UserRefusal): RequestRefusal {
  const { status, detail } = ERRORS[code]
  return { status, code, message: detail, detail }
}
