// The errors of persistent identities and users. Their hints are kept apart from errors.ts, so that
// a chat does not download them.

import { type ErrorCode, type ErrorReason, WaypostError } from './errors.ts'

/** The code and the default advice for each reason. The code says what an application should do. */
export const IDENTITY_ERRORS = {
  'device-removed': {
    code: 'signed-out',
    hint: 'Call `signOut()` or `identities.forget(name)`, and create a new client.',
  },
  'identity-replaced': {
    code: 'signed-out',
    hint: 'Create a new client, which calls `secret()` again.',
  },
  'identity-taken': {
    code: 'identity-conflict',
    hint: 'Choose another name, or forget the old identity first.',
  },
  'passphrase-missing': {
    code: 'identity-locked',
    hint: 'Pass the passphrase: `identity: { name, passphrase }`.',
  },
  'wrong-passphrase': { code: 'identity-locked', hint: 'Ask the user for the passphrase again.' },
  'secret-failed': { code: 'identity-locked', hint: 'Check `identity.secret`.' },
  'identity-unknown': {
    code: 'not-found',
    hint: 'See `identities.list()` for the names on this device.',
  },
  'user-unknown': {
    code: 'not-found',
    hint: "The user must log in once, or be among your server's `knownUsers`.",
  },
  'identity-damaged': { code: 'damaged', hint: 'Restore a backup with `identities.import`.' },
  'backup-damaged': {
    code: 'damaged',
    hint: 'Copy the whole backup, and import it with the same version of the package.',
  },
  'storage-evicted': {
    code: 'storage-failed',
    hint: 'Tell the user, and create a new client. Without a `secret`, import a backup first.',
  },
} as const satisfies Partial<Record<ErrorReason, { code: ErrorCode; hint: string }>>

export type IdentityReason = keyof typeof IDENTITY_ERRORS

/** Creates an error with the code for its reason. */
export function identityError(
  reason: IdentityReason,
  problem: string,
  options?: { cause?: unknown; retryAfterMs?: number; hint?: string },
): WaypostError {
  const { code, hint } = IDENTITY_ERRORS[reason]
  return new WaypostError(code, problem, { reason, hint, ...options })
}
