// Opens persistent identities for `connect()`, and lists, exports and deletes those on a device.
//
// The *root* is the secret seed from which an identity's keys are derived. It is random, or comes
// from the application's `secret()`. A key that the edge has refused is marked as *outdated*, and
// is derived again the next time. Roots that have been replaced stay in the storage as *former*
// roots.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { orAborted } from '../../../protocol/core/base/promises.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { newSecrets, wipeSecrets } from '../../../protocol/core/identity/storage/identity-record.ts'
import type { Identities, IdentitySecret, PersistentIdentity } from '../api.ts'
import { announceDeletion, watchEnd } from './announcements.ts'
import { checkIdentityChoice, checkName } from './argument-checks.ts'
import type { Database, Device, StoredIdentity } from './database.ts'
import type { IdentityChoice, IdentityLifecycle, OpenIdentity } from './identity.ts'
import { exportBackup, importBackup } from './identity-backup.ts'
import { exchangeRoot, isSuccessor, replace, SECRET_LOCK } from './identity-replacement.ts'
import { rootFromSecret } from './identity-secret.ts'
import { FORMER_PREFIX, isOutdated, storeOutdatedMark } from './key-storage.ts'
import { signOut } from './sign-out.ts'
import {
  deriveKeys,
  type IdentityLocation,
  notFoundError,
  openDevice,
  readIdentity,
  readRoots,
  storeIdentity,
  type UnlockedIdentity,
  unlock,
  withUnlocked,
} from './stored-identity.ts'

/**
 * Opens an identity for connect(). Creates it if this name is new, and derives it again if the edge
 * has refused its key.
 */
export async function openPersistentIdentity(
  choice: IdentityChoice | OpenIdentity,
  signal = new AbortController().signal,
  device?: Device,
): Promise<OpenIdentity> {
  if (isSuccessor(choice)) {
    return choice
  }

  const { name, passphrase, secret, directory } = checkIdentityChoice('connect: identity', choice)
  const location = { ...(await openDevice(directory, device)), name, passphrase }
  const database = await location.device.open(name)

  try {
    const unlocked = secret
      ? await unlockOrDerive(location, database, secret, signal)
      : await unlockOrGenerate(location, database)
    const { id, secrets, storage } = unlocked
    const formerRoots = await readRoots(storage, FORMER_PREFIX)
    const opened = await deriveKeys(location, unlocked, formerRoots)
    wipeSecrets(secrets)

    // `ended` resolves if the identity is replaced or deleted, for example by another tab.
    const { ended, stop } = watchEnd(location.device, database, name, id)
    const release = async (error?: WaypostError) => {
      stop()

      // If the edge has refused this key, we mark it as outdated, so that the next `connect()`
      // calls `secret()` again. A failed write is harmless: the edge then refuses the next client
      // too, which writes the mark again.
      const isKeyRefused =
        error?.reason === 'identity-replaced' || error?.code === 'identity-conflict'
      if (isKeyRefused) {
        await storeOutdatedMark(storage, id).catch(() => {})
      }

      await storage.close()
    }

    const lifecycle: IdentityLifecycle = {
      ended,
      signOut: (client, options) =>
        signOut(location, client, { stopWatching: stop, release }, options),
      replace: (...args) => replace(location, id, ...args),
    }

    return { ...opened, lifecycle, release }
  } catch (problem) {
    database.close()
    throw signal.aborted
      ? new WaypostError('aborted', 'connect was aborted', { cause: signal.reason })
      : problem
  }
}

/** Unlocks the stored identity, or creates one with a random root. */
async function unlockOrGenerate(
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

/** Unlocks the stored identity. If it is missing or outdated, first derives it from `secret`. */
async function unlockOrDerive(
  location: IdentityLocation,
  database: Database,
  secret: IdentitySecret,
  signal: AbortSignal,
): Promise<UnlockedIdentity> {
  const { suite } = location.cryptography
  const unlockStored = async () => {
    const stored = await database.identity()
    return stored && unlock(location, database, stored)
  }

  const beforeLock = await unlockStored()
  if (beforeLock && !(await isOutdated(beforeLock.storage, beforeLock.id))) {
    return beforeLock
  }

  // Tabs that start at the same time take turns, so that only the first one calls `secret()`, which
  // may prompt the user. The others then find its result.
  const releaseLock = await database.lock(SECRET_LOCK, { signal })
  try {
    const existing = await unlockStored()
    if (existing && !(await isOutdated(existing.storage, existing.id))) {
      return existing
    }

    const root = await orAborted(rootFromSecret(suite.hash, secret), signal)
    if (existing) {
      await exchangeRoot(location, database, existing, root)
    } else {
      await storeIdentity(location, database, newSecrets(suite.random, root))
    }

    return await unlock(location, database, await database.identity())
  } finally {
    releaseLock()
  }
}

/**
 * Makes the next `connect()` derive this identity from its secret again, unless it has the id
 * `unlessId`. Does nothing if the device has no such identity.
 */
export async function markOutdated(options: {
  readonly name: string
  readonly directory: string | undefined
  readonly unlessId?: string | undefined
}): Promise<void> {
  const { name, directory, unlessId } = options
  const location = { ...(await openDevice(directory)), name, passphrase: undefined }

  const stored = await readIdentity(location.device, name)
  const storedId = describeIdentity(name, stored)?.id
  if (storedId === undefined || storedId === unlessId) {
    return
  }

  await withUnlocked(location, ({ storage }) => storeOutdatedMark(storage, storedId))
}

// ---- the API `identities` -----------------------------------------------------------------------

/**
 * Manages the persistent identities in a folder, as `identities` does for the default one. Use it
 * if you pass `directory` to `connect()`.
 *
 * @example
 * const backup = await identitiesIn('./data').export('printer', 'correct horse battery staple')
 */
export function identitiesIn(directory?: string): Identities {
  return {
    list: () => list(directory),
    export: (...args) => exportBackup(directory, ...args),
    import: (...args) => importBackup(directory, ...args),
    forget: (name) => forget(directory, name),
  }
}

async function list(directory: string | undefined): Promise<readonly PersistentIdentity[]> {
  const { device } = await openDevice(directory)
  const names = [...(await device.names())].sort()
  const all = await Promise.all(
    names.map(async (name) => describeIdentity(name, await readIdentity(device, name))),
  )

  return all.filter((identity) => identity !== undefined)
}

/** Deletes an identity and everything it stored. Its clients close with `signed-out`. */
async function forget(directory: string | undefined, name: string): Promise<void> {
  checkName('forget: name', name)

  const { device } = await openDevice(directory)
  if (!(await device.names()).includes(name)) {
    throw notFoundError(device, name)
  }

  // We tell the identity's open clients first, or they would think that the browser had evicted
  // their storage. The second announcement reaches any that have opened in between.
  announceDeletion(device, name)
  await device.erase(name)
  announceDeletion(device, name)
}

function describeIdentity(
  name: string,
  stored: StoredIdentity | 'damaged' | undefined,
): PersistentIdentity | undefined {
  if (stored === 'damaged') {
    return { name, id: undefined, locked: false }
  }

  return stored && { name, id: peerIdText(stored.id), locked: stored.locked }
}
