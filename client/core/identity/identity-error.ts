// Failures of identities that a device keeps, and what to do about each.

import { type IdentityErrorCode, WaypostError } from '../../../protocol/core/base/errors.ts'

export const IDENTITY_HINTS: Readonly<Record<IdentityErrorCode, string>> = {
  'identity-unknown': 'See `identities.list()` for the names on this device.',
  'identity-taken': 'Choose another name, or forget the old identity first.',
  'identity-locked': 'Give the passphrase: `identity: { name, passphrase }`.',
  'identity-damaged': 'Restore a backup with `identities.import`.',
  'wrong-passphrase': 'Ask for the passphrase again.',
  'backup-damaged': 'Copy the whole backup, and use a package of the same version.',
}

export function identityError(code: IdentityErrorCode, problem: string): WaypostError {
  return new WaypostError(code, problem, { hint: IDENTITY_HINTS[code] })
}
