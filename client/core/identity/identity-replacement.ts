// Replaces the key of a persistent identity, and keeps its name and its storage. The *root* is the
// secret seed from which an identity's keys are derived. Replaced roots stay in the storage as
// *former* roots. The root of a replacement that has not finished is stored as *attempted*.

import { equalBytes } from '../../../protocol/core/base/bytes.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { NO_BYTES } from '../../../protocol/core/base/units.ts'
import { type PeerId, peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { identityFromRoot } from '../../../protocol/core/identity/root-key.ts'
import type { IdentitySecret } from '../api.ts'
import { announceNewId, replacedError } from './announcements.ts'
import type { Database, StoredIdentity } from './database.ts'
import type { OpenIdentity } from './identity.ts'
import { rootFromSecret } from './identity-secret.ts'
import {
  ATTEMPTED_PREFIX,
  FIRST_PREFIX,
  FORMER_PREFIX,
  leftoverDeletions,
  OUTDATED_PREFIX,
} from './key-storage.ts'
import type { Storage } from './storage.ts'
import {
  deriveKeys,
  type IdentityLocation,
  readRoots,
  storeIdentity,
  type UnlockedIdentity,
  withUnlocked,
} from './stored-identity.ts'

/** The tab that holds this lock may call `secret()`, and change the identity's root. */
export const SECRET_LOCK = 'secret'

/** The new identities that `replace` has opened, but not stored yet. */
const successors = new WeakSet<object>()

/**
 * During a replacement, a second client connects with the new identity before that is stored. This
 * recognizes such an identity, which `connect()` receives in place of a name.
 */
export function isSuccessor(choice: unknown): choice is OpenIdentity {
  return successors.has(choice as object)
}

/**
 * Makes `root` the identity's root seed, and keeps the old one as a former root.
 *
 * The old root is saved as a former root before it is overwritten, so a crash between the two steps
 * loses nothing.
 *
 * `isAccepted` means that an edge has accepted the new key. Only then do we delete the data that
 * belongs to earlier keys. Otherwise the application's `secret()` may have returned a wrong secret,
 * and the next call may bring the old key back.
 */
export async function exchangeRoot(
  location: IdentityLocation,
  database: Database,
  old: UnlockedIdentity,
  root: Uint8Array,
  { isAccepted = false } = {},
): Promise<void> {
  const signer = await identityFromRoot(location.cryptography.suite, root)
  const id = peerIdText(signer.id)
  if (id === old.id) {
    // The key is the same as before. We only delete the *outdated* mark, which was stored when an
    // edge refused the key, and which makes `connect()` call `secret()` again.
    return old.storage.commit(new Map([[OUTDATED_PREFIX + id, undefined]]))
  }

  const changes = new Map(isAccepted ? await leftoverDeletions(old.storage, id) : [])

  // The identity's first key stores its data at the top level, and later keys in folders. If we are
  // replacing the first key, we record its id, so that its data is found if it is used again.
  const formerRoots = await old.storage.list(FORMER_PREFIX)
  if (formerRoots.length === 0) {
    changes.set(FIRST_PREFIX + old.id, NO_BYTES)
  }

  // An unfinished replacement may already have given some documents to its attempted root. We keep
  // that root as a former one, so that we can still open those documents.
  for (const [key, attemptedRoot] of await old.storage.list(ATTEMPTED_PREFIX)) {
    if (key !== ATTEMPTED_PREFIX + id) {
      changes.set(key.replace(ATTEMPTED_PREFIX, FORMER_PREFIX), attemptedRoot)
    }
  }

  changes.set(FORMER_PREFIX + old.id, old.secrets.root)
  changes.set(OUTDATED_PREFIX + id, undefined)
  await old.storage.commit(changes)

  // `isOriginal` is true only for a root that was generated on this device.
  const secrets = { ...old.secrets, root, isOriginal: false }
  await storeIdentity(location, database, secrets, { overwrites: true })

  // Clients that still use the old key, in any tab, close when they hear this.
  announceNewId(location.device, location.name, id)
}

/**
 * Replaces the identity whose id is `id` with the one that `secret` yields. `handOver` moves the
 * user's documents to the new identity, and only then is the stored root exchanged.
 * `abandoned` are the secrets of replacements that other devices began but never finished.
 */
export function replace<Result>(
  location: IdentityLocation,
  id: PeerId,
  secret: IdentitySecret,
  handOver: (next: OpenIdentity) => Promise<Result>,
  abandoned: readonly string[] = [],
): Promise<Result> {
  return withUnlocked(location, async (old, database) => {
    const { storage } = old
    await storage.lock(SECRET_LOCK) // Closing the storage releases it.

    // Another tab may have replaced the identity while we waited for the lock.
    const stored = (await database.identity()) as StoredIdentity
    if (peerIdText(stored.id) !== id) {
      throw replacedError()
    }

    const root = await rootFromSecret(location.cryptography.suite.hash, secret)
    const usedRoots = [old.secrets.root, ...(await readRoots(storage, FORMER_PREFIX))]
    if (usedRoots.some((usedRoot) => equalBytes(usedRoot, root))) {
      throw new WaypostError('identity-locked', 'the new secret has been used before', {
        reason: 'secret-failed',
        hint: 'Raise the `version` of `createIdentitySecret`, or create a new passkey or recovery phrase.',
      })
    }

    const secrets = { ...old.secrets, root, isOriginal: false }
    const signer = await identityFromRoot(location.cryptography.suite, root)

    // Documents may have moved to an abandoned identity. We store its root too, so that the new
    // identity can reach them.
    for (const abandonedSecret of abandoned) {
      await storeAttempt(location, storage, abandonedSecret)
    }

    const attemptedRoots = await readRoots(storage, ATTEMPTED_PREFIX)
    const earlierRoots = [...usedRoots, ...attemptedRoots]
    const keys = await deriveKeys(location, { storage, secrets, signer }, earlierRoots)

    // Store the new root before any document moves to it, in case we are interrupted.
    await storage.commit(new Map([[ATTEMPTED_PREFIX + keys.identity.id, root]]))

    // The new identity borrows our storage, so its client has nothing to release.
    const next = { ...keys, release: async () => {} }
    successors.add(next)

    const result = await handOver(next)
    await exchangeRoot(location, database, old, root, { isAccepted: true })
    return result
  })
}

/** Stores the root of a secret that an unfinished replacement has used. */
async function storeAttempt({ cryptography }: IdentityLocation, storage: Storage, secret: string) {
  const root = await rootFromSecret(cryptography.suite.hash, () => secret)
  const { id } = await identityFromRoot(cryptography.suite, root)
  await storage.commit(new Map([[ATTEMPTED_PREFIX + peerIdText(id), root]]))
}
