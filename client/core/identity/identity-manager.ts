// Opens persistent identities for `connect()`, signs them out, and manages those on a device.
//
// The *root* is the secret seed from which an identity's keys are derived. It is random, or comes
// from the application's `secret()`. A key that the edge has refused is marked as *outdated*, and
// is derived again the next time. Roots that have been replaced stay in the storage as *former*
// roots.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { orAborted } from '../../../protocol/core/base/promises.ts'
import { NO_BYTES } from '../../../protocol/core/base/units.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { newSecrets } from '../../../protocol/core/identity/storage/identity-record.ts'
import type { Identities, IdentitySecret, PersistentIdentity, SignOutOptions } from '../api.ts'
import { checkOptions } from '../base/options.ts'
import type { IdentityChoice } from '../base/types.ts'
import { announce, signedOutError, watchEnd } from './announcements.ts'
import { checkIdentityChoice, checkName } from './argument-checks.ts'
import type { Database, Device, StoredIdentity } from './database.ts'
import type { IdentityLifecycle, ManagedClient, OpenIdentity } from './identity.ts'
import { exportBackup, importBackup } from './identity-backup.ts'
import { FORMER_PREFIX, OUTDATED_PREFIX, storageOfKey } from './identity-lifecycle.ts'
import { exchangeRoot, replace, SECRET_LOCK, successors } from './identity-replacement.ts'
import { rootFromSecret } from './identity-secret.ts'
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
  wipe,
  withUnlocked,
} from './stored-identity.ts'
import { attemptAtEdge, waitUntilSent } from './unsent-work.ts'

/**
 * Opens an identity for connect(). Creates it if this name is new, and derives it again if the edge
 * has refused its key.
 */
export async function openPersistentIdentity(
  choice: IdentityChoice,
  signal = new AbortController().signal,
  device?: Device,
): Promise<OpenIdentity> {
  // While an identity is being replaced (identity-replacement.ts), a second client connects with
  // the new one before it is stored. `choice` is then that open identity rather than a name.
  if (successors.has(choice as object)) {
    return choice as unknown as OpenIdentity
  }

  const { name, passphrase, secret, directory } = checkIdentityChoice('connect: identity', choice)
  const location = { ...(await openDevice(directory, device)), name, passphrase }
  const database = await location.device.open(name)

  try {
    const unlocked = await unlockOrCreate(location, database, secret, signal)
    const { id, secrets, storage } = unlocked
    const formerRoots = await readRoots(storage, FORMER_PREFIX)
    const opened = await deriveKeys(location, unlocked, formerRoots)
    wipe(secrets)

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
        await storage.commit(new Map([[OUTDATED_PREFIX + id, NO_BYTES]])).catch(() => {})
      }

      await storage.close()
    }

    const lifecycle: IdentityLifecycle = {
      ended,
      signOut: (client, options) => signOut(location, client, { stop, release }, options),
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

/** Unlocks the stored identity. First creates it if it is missing, or renews an outdated key. */
async function unlockOrCreate(
  location: IdentityLocation,
  database: Database,
  secret: IdentitySecret | undefined,
  signal: AbortSignal,
): Promise<UnlockedIdentity> {
  const { suite } = location.cryptography
  const unlockStored = async () => {
    const stored = await database.identity()
    return stored && unlock(location, database, stored)
  }

  // Without `secret`, an outdated key cannot be derived again, so it is used as it is.
  const needsRenewal = async ({ id, storage }: UnlockedIdentity) =>
    secret && (await storage.get(OUTDATED_PREFIX + id))

  let unlocked = await unlockStored()
  if (unlocked && !(await needsRenewal(unlocked))) {
    return unlocked
  }

  // Tabs that start at the same time take turns, so that only the first one calls `secret()`, which
  // may prompt the user.
  const releaseLock = secret && (await database.lock(SECRET_LOCK, { signal }))
  try {
    // Another tab may have done the work while we waited for the lock.
    unlocked = await unlockStored()
    if (unlocked && !(await needsRenewal(unlocked))) {
      return unlocked
    }

    const root = secret ? await orAborted(rootFromSecret(suite.hash, secret), signal) : undefined
    // If `unlocked` is set here, the stored identity has an outdated key, which we replace.
    // Otherwise this is a new identity.
    if (unlocked && root) {
      await exchangeRoot(location, database, unlocked, root)
    } else {
      await storeIdentity(location, database, newSecrets(suite.random, root))
    }

    // Read the identity back, because another tab may have stored its own first.
    return await unlock(location, database, await database.identity())
  } finally {
    releaseLock?.()
  }
}

/**
 * Makes the next `connect()` derive this identity from its secret again, unless it has the id
 * `unlessId`. Does nothing if the device has no such identity.
 */
export async function markOutdated(options: {
  readonly name: string
  readonly directory: string | undefined
  readonly unlessId: string | undefined
}): Promise<void> {
  const { name, directory, unlessId } = options
  const location = { ...(await openDevice(directory)), name, passphrase: undefined }

  const stored = await readIdentity(location.device, name)
  const storedId = describeIdentity(name, stored)?.id
  if (storedId === undefined || storedId === unlessId) {
    return
  }

  await withUnlocked(location, ({ storage }) =>
    storage.commit(new Map([[OUTDATED_PREFIX + storedId, NO_BYTES]])),
  )
}

/**
 * Signs out: waits for unsent work, removes this device at the edge, deletes the identity, and
 * closes the client. Closing comes last, because an application may leave the page as soon as the
 * client has closed.
 */
async function signOut(
  location: IdentityLocation,
  client: ManagedClient,
  opened: { stop(): void; release(): Promise<void> },
  options: SignOutOptions = {},
): Promise<void> {
  checkOptions('signOut', options, ['discardUnsent', 'timeoutMs'])

  const { device, name } = location
  const keepsUnsent = options.discardUnsent !== true
  if (keepsUnsent && (await readIdentity(device, name)) !== undefined) {
    await withUnlocked(location, async ({ id, storage }) => {
      const hasFormer = (await storage.list(FORMER_PREFIX)).length > 0
      const keyStorage = await storageOfKey(storage, id, hasFormer)
      await waitUntilSent(client, keyStorage, options.timeoutMs)
    })
  }

  const leave = async () => {
    // `announce` closes the clients in other tabs, and `stop` keeps it from closing ours. This must
    // precede the removal at the edge, which would close them with `device-removed` instead.
    opened.stop()
    announce(device, name)
    await attemptAtEdge(client.features?.extensions.leave?.())
  }

  // If the client has a login (the option `auth`), the login runs `leave` just before it ends,
  // because the request to the edge still needs a token.
  await (client.parts.login?.signOut(leave) ?? leave())

  try {
    await opened.release()
    await device.erase(name)
    announce(device, name)
  } finally {
    await client.close(signedOutError())
  }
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
  announce(device, name)
  await device.erase(name)
  announce(device, name)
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
