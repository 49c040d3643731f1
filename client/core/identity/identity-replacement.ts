// Replaces the key of a persistent identity with one from a new secret, and keeps its name and its
// storage. A replacement has three steps:
//
// 1. Store the new root as *attempted*, in case we are interrupted.
// 2. Let the caller move the user's documents to the new identity, the *successor*.
// 3. Make the new root the stored one. The old root stays in the storage as a *former* root.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { equalBytes } from '../../../protocol/core/base/formats/bytes.ts'
import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import type { Signer } from '../../../protocol/core/identity/keys.ts'
import { type PeerId, peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { identityFromRoot } from '../../../protocol/core/identity/root-key.ts'
import type { IdentitySecret } from '../api.ts'
import { announceNewId, replacedError } from './announcements.ts'
import type { Database, StoredIdentity } from './database/database.ts'
import { rootFromSecret } from './identity-secret.ts'
import {
  changesForNewKey,
  changesToDeleteOtherKeys,
  deleteOutdatedMark,
  readAttemptedRoots,
  readFormerRoots,
  storeAttemptedRoot,
} from './key-storage.ts'
import { loadIdentity } from './load-identity.ts'
import type { OpenIdentity } from './open-identity.ts'
import type { Changes } from './storage.ts'
import {
  type IdentityLocation,
  storeIdentity,
  type UnlockedIdentity,
  withUnlocked,
} from './stored-identity.ts'

/** The tab that holds this lock may call the application's `secret()`, and change the root. */
export const SECRET_LOCK = 'secret'

/** A new identity that is open, but not stored yet. A client accepts it in place of a name. */
export interface Successor extends OpenIdentity {
  readonly isSuccessor: true
}

export interface Replacement<Result> {
  readonly getSecret: IdentitySecret
  /** Moves the user's documents to the successor. The stored root changes only afterwards. */
  readonly handOver: (successor: Successor) => Promise<Result>
  /** The secrets of replacements that other devices have begun, but never finished. */
  readonly abandonedSecrets?: readonly string[] | undefined
}

/** The stored identity whose key is being replaced. */
interface OldIdentity {
  readonly location: IdentityLocation
  readonly database: Database
  readonly unlocked: UnlockedIdentity
}

interface Key {
  readonly id: PeerId
  readonly root: Uint8Array
  readonly signer: Signer
}

/** Replaces the key whose id is `oldId`, and resolves to the result of `handOver`. */
export function replaceIdentity<Result>(
  location: IdentityLocation,
  oldId: PeerId,
  { getSecret, handOver, abandonedSecrets = [] }: Replacement<Result>,
): Promise<Result> {
  const { suite } = location.cryptography

  return withUnlocked(location, async (unlocked, database) => {
    const { storage } = unlocked
    await storage.lock(SECRET_LOCK) // Closing the storage releases it.

    // Another tab may have replaced the identity while we waited for the lock.
    const stored = (await database.identity()) as StoredIdentity
    if (peerIdText(stored.id) !== oldId) {
      throw replacedError()
    }

    const newKey = await keyFromRoot(suite, await rootFromSecret(suite.hash, getSecret))
    const usedRoots = [unlocked.secrets.root, ...(await readFormerRoots(storage))]
    assertUnused(newKey.root, usedRoots)

    // Documents may have moved to an abandoned key. We store its root too, so that the successor
    // can reach them.
    for (const secret of abandonedSecrets) {
      const { id, root } = await keyFromRoot(suite, await rootFromSecret(suite.hash, () => secret))
      await storeAttemptedRoot(storage, id, root)
    }

    const successor = await openSuccessor(suite, unlocked, newKey, usedRoots)
    await storeAttemptedRoot(storage, newKey.id, newKey.root)
    const result = await handOver(successor)

    // Each key has its own folder in the storage. The handover has succeeded, so we will never go
    // back to an earlier key, and can delete the other folders.
    const deletions = await changesToDeleteOtherKeys(storage, newKey.id)
    await storeNewKey({ location, database, unlocked }, newKey, deletions)
    return result
  })
}

/**
 * Switches to a root that no edge has accepted yet, as a new client does after the edge has refused
 * the stored key. The application may have supplied a wrong secret, and its next answer may bring
 * the old key back, so that key's data is kept.
 */
export async function switchRootTentatively(old: OldIdentity, root: Uint8Array): Promise<void> {
  const newKey = await keyFromRoot(old.location.cryptography.suite, root)

  if (newKey.id === old.unlocked.id) {
    // The edge's refusal has marked the stored key as outdated. The secret still yields that key,
    // so it gets another chance.
    await deleteOutdatedMark(old.unlocked.storage, newKey.id)
  } else {
    await storeNewKey(old, newKey)
  }
}

async function keyFromRoot(suite: Suite, root: Uint8Array): Promise<Key> {
  const signer = await identityFromRoot(suite, root)
  return { id: peerIdText(signer.id), root, signer }
}

/** An attempted root does not count as used, so that an interrupted replacement can be repeated. */
function assertUnused(root: Uint8Array, usedRoots: readonly Uint8Array[]): void {
  if (usedRoots.some((usedRoot) => equalBytes(usedRoot, root))) {
    throw new WaypostError('identity-locked', 'the new secret has been used before', {
      reason: 'secret-failed',
      hint: 'Raise the `version` of `createIdentitySecret`, or create a new passkey or recovery phrase.',
    })
  }
}

async function openSuccessor(
  suite: Suite,
  old: UnlockedIdentity,
  { root, signer }: Key,
  usedRoots: readonly Uint8Array[],
): Promise<Successor> {
  const { storage } = old
  const formerRoots = [...usedRoots, ...(await readAttemptedRoots(storage))]
  const unlocked = { storage, secrets: secretsWithRoot(old, root), signer }
  const loaded = await loadIdentity(suite, unlocked, formerRoots)

  // The successor borrows our storage, so its client has nothing to release.
  return { ...loaded, isSuccessor: true, release: async () => {} }
}

async function storeNewKey(
  { location, database, unlocked }: OldIdentity,
  newKey: Key,
  deletions: Changes = new Map(),
): Promise<void> {
  // The old root is saved as a former one before it is overwritten, so a crash loses nothing.
  const oldKey = { id: unlocked.id, root: unlocked.secrets.root }
  const history = await changesForNewKey(unlocked.storage, oldKey, newKey.id)
  await unlocked.storage.commit(new Map([...deletions, ...history]))

  const secrets = secretsWithRoot(unlocked, newKey.root)
  await storeIdentity(location, database, secrets, { overwrites: true })

  // Clients that still use the old key, in any tab, close when they hear this.
  announceNewId(location.device, location.name, newKey.id)
}

/**
 * Returns the identity's stored key material with a new root. `isOriginal` is true only for a root
 * that this device has generated, and this one comes from a secret.
 */
function secretsWithRoot({ secrets }: UnlockedIdentity, root: Uint8Array) {
  return { ...secrets, root, isOriginal: false }
}
