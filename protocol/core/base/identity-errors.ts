// The errors of persistent identities and users. Their hints are kept apart from errors.ts, so that
// a page's first script omits them.

import { type IdentityCode, WaypostError } from './errors.ts'

/** The default advice for each of these error codes. */
export const IDENTITY_HINTS: Readonly<Record<IdentityCode, string>> = {
  'identity-unknown': 'See `identities.list()` for the names on this device.',
  'identity-taken': 'Choose another name, or forget the old identity first.',
  'identity-locked': 'Pass the passphrase: `identity: { name, passphrase }`.',
  'identity-damaged': 'Restore a backup with `identities.import`.',
  'secret-failed': 'Check `identity.secret`.',
  'device-removed': 'Call `signOut()` or `identities.forget(name)`, and connect again.',
  'too-many-devices':
    'Close the application on another device, or call `signOutEverywhere({ auth })`.',
  'storage-evicted': 'Tell the user, and connect again. Without a `secret`, import a backup first.',
  'user-unknown': "The user must log in once, or be among your server's `knownUsers`.",
  'wrong-passphrase': 'Ask the user for the passphrase again.',
  'backup-damaged': 'Copy the whole backup, and import it with the same version of the package.',
}

/** Creates an error with the default hint for its code. */
export function identityError(
  code: IdentityCode,
  problem: string,
  options?: { cause: unknown; retryAfterMs?: number },
): WaypostError {
  return new WaypostError(code, problem, { ...options, hint: IDENTITY_HINTS[code] })
}
