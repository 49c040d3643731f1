// Opens a persistent identity for a client, and first creates it if needed. Unlocking it yields a
// `storage`, the decrypted view of its database. Closing the storage closes the database.
//
// A new root is either random, or derived from the result of the application's `secret()`. We also
// call `secret()` if the stored key is outdated.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { orAborted } from '../../../protocol/core/base/promises.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { newSecrets, wipeSecrets } from '../../../protocol/core/identity/storage/identity-record.ts'
import type { IdentitySecret } from '../api.ts'
import { checkOptions } from '../base/options.ts'
import { watchIdentityEnd } from './announcements.ts'
import type { Database } from './database/database.ts'
import {
  replaceIdentity,
  SECRET_LOCK,
  type Successor,
  switchRootTentatively,
} from './identity-replacement.ts'
import { rootFromSecret } from './identity-secret.ts'
import { isOutdated, readFormerRoots, storeOutdatedMark } from './key-storage.ts'
import { loadIdentity } from './load-identity.ts'
import type { IdentityChoice, IdentityLifecycle, OpenIdentity } from './open-identity.ts'
import { signOut } from './sign-out.ts'
import {
  checkDirectory,
  checkName,
  checkPassphrase,
  type IdentityLocation,
  openDevice,
  readIdentity,
  storeIdentity,
  type UnlockedIdentity,
  unlock,
  withUnlocked,
} from './stored-identity.ts'

/** Opens the chosen identity, and creates it if its name is new. */
export async function openPersistentIdentity(
  choice: IdentityChoice | Successor,
  signal = new AbortController().signal,
): Promise<OpenIdentity> {
  if (isAlreadyOpen(choice)) {
    return choice
  }

  const { name, passphrase, secret, directory } = checkIdentityChoice(
    'createClient: identity',
    choice,
  )
  const location = { ...(await openDevice(directory)), name, passphrase }
  const database = await location.device.open(name)
  let unlocked: UnlockedIdentity | undefined

  try {
    unlocked = secret
      ? await unlockOrDerive(location, database, secret, signal)
      : await unlockOrGenerate(location, database)

    const formerRoots = await readFormerRoots(unlocked.storage)
    const loaded = await loadIdentity(location.cryptography.suite, unlocked, formerRoots)
    return { ...loaded, ...createLifecycle(location, database, unlocked) }
  } catch (problem) {
    database.close()
    throw signal.aborted
      ? new WaypostError('aborted', 'connect was aborted', { cause: signal.reason })
      : problem
  } finally {
    if (unlocked) {
      wipeSecrets(unlocked.secrets)
    }
  }
}

function checkIdentityChoice(
  what: string,
  choice: IdentityChoice,
): Exclude<IdentityChoice, string> {
  if (typeof choice === 'string') {
    checkName(what, choice)
    return { name: choice }
  }

  if (typeof choice !== 'object' || choice === null) {
    throw new TypeError(`${what} must be a name, or { name, secret?, passphrase? }`)
  }

  checkOptions(what, choice, ['name', 'secret', 'passphrase', 'directory'])

  // A `secret` that is undefined by mistake would silently give each device its own identity.
  if ('secret' in choice && typeof choice.secret !== 'function') {
    throw new TypeError(`${what}: secret must be a function, which is called once per device`)
  }

  checkName(`${what}: name`, choice.name)

  if (choice.passphrase !== undefined) {
    checkPassphrase(`${what}: passphrase`, choice.passphrase)
  }

  checkDirectory(what, choice.directory)
  return choice
}

/** While a key is being replaced, a second client is given the new identity, already open. */
function isAlreadyOpen(choice: IdentityChoice | Successor): choice is Successor {
  return (choice as Partial<Successor> | null)?.isSuccessor === true
}

/** Returns the operations with which a client's use of its identity ends. */
function createLifecycle(
  location: IdentityLocation,
  database: Database,
  { id, storage }: UnlockedIdentity,
): { lifecycle: IdentityLifecycle; release: (closeReason?: WaypostError) => Promise<void> } {
  // `ended` resolves if the identity is replaced or deleted, for example by another tab.
  const { ended, stop: stopWatching } = watchIdentityEnd(
    location.device,
    database,
    location.name,
    id,
  )

  const release = async (closeReason?: WaypostError) => {
    stopWatching()

    // A failed write is harmless: the edge then refuses the next client too, which writes the mark.
    if (closeReason !== undefined && isKeyRefusal(closeReason)) {
      await storeOutdatedMark(storage, id).catch(() => {})
    }

    await storage.close()
  }

  const lifecycle: IdentityLifecycle = {
    ended,
    signOut: (client, options) => signOut(location, client, { stopWatching, release }, options),
    replace: (getSecret, handOver, abandonedSecrets) =>
      replaceIdentity(location, id, { getSecret, handOver, abandonedSecrets }),
  }

  return { lifecycle, release }
}

/** True if a client has closed because the edge does not accept its key as its user's. */
function isKeyRefusal({ code, reason }: WaypostError): boolean {
  const wasReplaced = reason === 'identity-replaced'
  const conflictsWithUser = code === 'identity-conflict'
  return wasReplaced || conflictsWithUser
}

/**
 * Marks a logged-in user's stored identity as outdated, so that it is derived again when it is next
 * opened. The login calls this if the identity is being replaced, or may have been replaced on
 * another device. Such an identity has no passphrase.
 *
 * Does nothing if no identity is stored, or if its id is `unlessId`, the user's current one.
 */
export async function markOutdated(options: {
  readonly name: string
  readonly directory: string | undefined
  readonly unlessId?: string | undefined
}): Promise<void> {
  const { name, directory, unlessId } = options
  const location = { ...(await openDevice(directory)), name, passphrase: undefined }

  const stored = await readIdentity(location.device, name)
  if (stored === undefined || stored === 'damaged') {
    return
  }

  const storedId = peerIdText(stored.id)
  if (storedId !== unlessId) {
    await withUnlocked(location, ({ storage }) => storeOutdatedMark(storage, storedId))
  }
}

// ---- unlocking or creating ----------------------------------------------------------------------

/** Unlocks the stored identity, or creates one with a random key. */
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

/** Unlocks the stored identity. If it is missing or outdated, first derives it from a secret. */
async function unlockOrDerive(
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
