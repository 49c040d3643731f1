// Opens a persistent identity for a client. The device has one *database* for each identity. To
// *unlock* the identity is to decrypt its `secrets` (its root and its storage key). That yields a
// `storage`, the decrypted view of the database. Closing the storage closes the database.
//
// The *root* is the seed of the identity's key. A key that the edge has refused is marked as
// *outdated*, so that the next client asks the application's `secret()` for a new root.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { wipeSecrets } from '../../../protocol/core/identity/storage/identity-record.ts'
import { watchIdentityEnd } from './announcements.ts'
import { checkIdentityChoice } from './argument-checks.ts'
import type { Database } from './database.ts'
import { replaceIdentity, type Successor } from './identity-replacement.ts'
import { loadIdentity } from './load-identity.ts'
import { openDevice } from './open-device.ts'
import type { IdentityChoice, IdentityLifecycle, OpenIdentity } from './open-identity.ts'
import { readFormerRoots, storeOutdatedMark } from './root-history.ts'
import { signOut } from './sign-out.ts'
import {
  type IdentityLocation,
  readIdentity,
  type UnlockedIdentity,
  withUnlocked,
} from './stored-identity.ts'
import { unlockOrDerive, unlockOrGenerate } from './unlock-or-create.ts'

// A page downloads all code for persistent identities at once, by importing this file.
export { identitiesIn } from './identities.ts'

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
