// Decrypts (*unlocks*) a stored identity for identity-manager.ts, and first creates it if needed.
//
// The identity's key comes from a seed called the *root*. The root is either random, or derived
// from the result of the application's `secret()` callback. We also call `secret()` if the stored
// key is *outdated*, which means that the edge has refused it.

import { orAborted } from '../../../protocol/core/base/promises.ts'
import { newSecrets, wipeSecrets } from '../../../protocol/core/identity/storage/identity-record.ts'
import type { IdentitySecret } from '../api.ts'
import type { Database } from './database.ts'
import { SECRET_LOCK, switchRootTentatively } from './identity-replacement.ts'
import { rootFromSecret } from './identity-secret.ts'
import { isOutdated } from './root-history.ts'
import {
  type IdentityLocation,
  storeIdentity,
  type UnlockedIdentity,
  unlock,
} from './stored-identity.ts'

/** Unlocks the stored identity, or creates one with a random key. */
export async function unlockOrGenerate(
  location: IdentityLocation,
  database: Database,
): Promise<UnlockedIdentity> {
  const stored = await database.identity()
  if (stored !== undefined) {
    return unlock(location, database, stored)
  }

  await storeIdentity(location, database, newSecrets(location.cryptography.suite.random))

  // Read the identity back, because another tab may have stored its own first.
  return unlock(location, database, await database.identity())
}

/** Unlocks the stored identity. If it is missing or outdated, first derives it from a secret. */
export async function unlockOrDerive(
  location: IdentityLocation,
  database: Database,
  getSecret: IdentitySecret,
  signal: AbortSignal,
): Promise<UnlockedIdentity> {
  const beforeLock = await unlockIfCurrent(location, database)
  if (beforeLock) {
    return beforeLock
  }

  // Tabs that start at the same time take turns, so that only the first one calls `secret()`, which
  // may prompt the user. The others then find its result.
  const releaseLock = await database.lock(SECRET_LOCK, { signal })
  try {
    const afterLock = await unlockIfCurrent(location, database)
    if (afterLock) {
      return afterLock
    }

    const { hash } = location.cryptography.suite
    const root = await orAborted(rootFromSecret(hash, getSecret), signal)
    await storeRoot(location, database, root)

    return await unlock(location, database, await database.identity())
  } finally {
    releaseLock()
  }
}

/** Resolves to undefined if the identity is missing or outdated. */
async function unlockIfCurrent(
  location: IdentityLocation,
  database: Database,
): Promise<UnlockedIdentity | undefined> {
  const stored = await database.identity()
  const unlocked = stored && (await unlock(location, database, stored))

  if (unlocked && (await isOutdated(unlocked.storage, unlocked.id))) {
    wipeSecrets(unlocked.secrets)
    return undefined
  }

  return unlocked
}

/** Stores a derived root, either as a new identity or in place of the outdated root. */
async function storeRoot(
  location: IdentityLocation,
  database: Database,
  root: Uint8Array,
): Promise<void> {
  const stored = await database.identity()
  if (stored === undefined) {
    await storeIdentity(location, database, newSecrets(location.cryptography.suite.random, root))
    return
  }

  const unlocked = await unlock(location, database, stored)
  try {
    // The new root may come from a wrong secret, so the old key's data is kept.
    await switchRootTentatively({ location, database, unlocked }, root)
  } finally {
    wipeSecrets(unlocked.secrets)
  }
}
