// Opens a feature's storage in a browser while `connect()` is still under way, so that the feature
// can show stored data sooner. Decrypting the storage needs only AES-GCM and HMAC, so this waits
// neither for the rest of the client to download nor for the post-quantum cryptography.
//
// It handles only the plain case of a returning user. Whenever `connect()` would have to create,
// derive or refuse an identity, or hash a passphrase, the feature waits for the client instead.

import { WireError } from '../../../protocol/core/base/bytes.ts'
import { type ErrorCode, WaypostError } from '../../../protocol/core/base/errors.ts'
import { DEFAULT_NETWORK } from '../../../protocol/core/base/names.ts'
import { sleep } from '../../../protocol/core/base/promises.ts'
import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import { nativeHash } from '../../../protocol/core/crypto/webcrypto.ts'
import { type PeerId, peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import {
  openSecrets,
  wipeSecrets,
} from '../../../protocol/core/identity/storage/identity-record.ts'
import type { StorageCrypto } from '../../../protocol/core/identity/storage/passphrase-encryption.ts'
import type { Waypost } from '../api.ts'
import { requireSubtle } from '../base/platform.ts'
import { allowsOfflineStart, awaitAnswer } from '../edge/login-handler.ts'
import type { FirstRequest } from '../edge/login-request.ts'
import { type PendingClient, pendingClients } from '../edge/pending-client.ts'
import { watchEnd } from '../identity/announcements.ts'
import type { Database } from '../identity/database.ts'
import { encryptedStorage } from '../identity/encrypted-storage.ts'
import { toIdentityName } from '../identity/identity-name.ts'
import { browserDevice, openExistingDatabase } from '../identity/indexeddb.ts'
import { storageOfKey } from '../identity/key-storage.ts'
import { openSuite } from '../identity/open-suite.ts'
import { isOutdated } from '../identity/root-history.ts'
import { DEVICE_REMOVED_KEY, type Storage, storageOfFeature } from '../identity/storage.ts'

/** The codes with which storage fails, is missing from the browser, or has been closed. */
const STORAGE_FAILURE_CODES: readonly ErrorCode[] = ['storage-failed', 'unsupported', 'closed']

export interface EarlyStorage {
  readonly identityId: PeerId
  readonly network: string
  readonly suite: Pick<Suite, 'hash' | 'random'>
  /**
   * The same entries as in `FeatureHost.storage`, provided that the feature keeps its data when the
   * identity's key is replaced, as documents do.
   */
  readonly storage: Storage
  /**
   * Resolves to true if `connect()` is expected to start with this identity. The feature may read
   * the storage before that, but must show nothing.
   */
  readonly isAllowed: Promise<boolean>
  /** Resolves when any tab has deleted or replaced the identity, or it has been evicted. */
  readonly ended: Promise<WaypostError>
  close(): Promise<void>
}

/**
 * Resolves to undefined if the feature has to wait for the client. That includes a failure of the
 * storage, because `connect()` takes the same steps and reports it.
 */
export async function openEarlyStorage(
  connecting: Promise<Waypost>,
  feature: string,
): Promise<EarlyStorage | undefined> {
  const pending = pendingClients.get(connecting)
  if (pending === undefined || typeof indexedDB === 'undefined' || (await hasSettled(connecting))) {
    return undefined
  }

  const name = await predictIdentityName(pending).catch(ignoreStorageFailure)
  if (name === undefined) {
    return undefined
  }

  const database = await openExistingDatabase(name).catch(ignoreStorageFailure)
  if (database === undefined) {
    return undefined
  }

  let early: EarlyStorage | undefined
  try {
    early = await unlock(pending, name, database, feature).catch(ignoreStorageFailure)
    return early
  } finally {
    if (early === undefined) {
      database.close()
    }
  }
}

/** True if the storage has failed, or one of its rows is damaged. */
function isStorageFailure(error: unknown): boolean {
  const hasFailureCode = error instanceof WaypostError && STORAGE_FAILURE_CODES.includes(error.code)
  return hasFailureCode || error instanceof WireError
}

/** Returns undefined for a failure of the storage, and rethrows any other error. */
export function ignoreStorageFailure(error: unknown): undefined {
  if (isStorageFailure(error)) {
    return undefined
  }

  throw error
}

/**
 * Makes the client wait for this work, and for the application to use its result, before it loads
 * the core and derives its keys. Both block the page's thread. The work must wait neither
 * for the client nor for the network.
 */
export function runBeforeClient(connecting: Promise<Waypost>, work: Promise<unknown>): void {
  const pending = pendingClients.get(connecting)
  if (pending !== undefined) {
    // `sleep(0)` gives the application a turn of the event loop in which to use the result.
    pending.urgentWork = Promise.allSettled([pending.urgentWork, work.then(() => sleep(0))])
  }
}

/** Resolves to true if the promise has already settled, without waiting for it. */
function hasSettled(promise: Promise<object>): Promise<boolean> {
  // `Promise.race` picks the first entry that is settled, which a plain value always is.
  return Promise.race([promise, 'pending']).then(
    (winner) => winner !== 'pending',
    () => true,
  )
}

/** Resolves to the name of the identity that `connect()` will open, if it can be opened early. */
async function predictIdentityName({
  options: { identity, replace },
  loginRequest,
}: PendingClient): Promise<string | undefined> {
  if (replace !== undefined) {
    return undefined
  }

  // With `auth`, we expect the user who was last logged in on this device.
  if (loginRequest !== undefined) {
    const { lastUserId } = loginRequest
    return lastUserId === undefined ? undefined : toIdentityName(lastUserId)
  }

  if (typeof identity === 'string') {
    return identity
  }

  const needsPassphrase = identity?.passphrase !== undefined
  return needsPassphrase ? undefined : identity?.name
}

/** Resolves to undefined if the identity is missing or damaged, or needs a passphrase. */
async function unlock(
  pending: PendingClient,
  name: string,
  database: Database,
  feature: string,
): Promise<EarlyStorage | undefined> {
  const record = await database.identity()
  if (record === undefined || record === 'damaged') {
    return undefined
  }

  const cryptography = storageCryptography()
  const { id, locked, key, sealed } = record
  const secrets = await openSecrets(cryptography, key, { name, id, locked }, sealed, undefined)
  if (typeof secrets === 'string') {
    return undefined // The string names the problem, which `connect()` will report.
  }

  const opening = encryptedStorage(cryptography, secrets.storageKey, database)
  const identityStorage = await opening.finally(() => wipeSecrets(secrets))

  const identityId = peerIdText(id)
  const { network = DEFAULT_NETWORK } = pending.options
  const { ended, stop } = watchEnd(browserDevice, database, name, identityId)

  return {
    identityId,
    network,
    suite: cryptography.suite,
    storage: storageOfFeature(identityStorage, feature, network),
    isAllowed: willStartAs(pending, identityId, identityStorage),
    ended,
    close() {
      stop()
      return identityStorage.close()
    },
  }
}

/**
 * Returns the algorithms that open the storage, without loading the full suite. The suite's cipher
 * may need a download, so it loads only on use. Only a passphrase would use it.
 */
function storageCryptography(): StorageCrypto {
  const subtle = requireSubtle('identities')
  const suite: StorageCrypto['suite'] = {
    hash: nativeHash(subtle),
    random: (length) => crypto.getRandomValues(new Uint8Array(length)),
    aead: { key: async (bytes) => (await openSuite()).aead.key(bytes) },
  }

  return { subtle, suite }
}

/**
 * Predicts whether `connect()` will start with this identity. The edge must not have refused its
 * key. With `auth`, the same user must still be logged in. Without it, this device must not have
 * been removed from the user's account.
 */
async function willStartAs(
  { options, loginRequest }: PendingClient,
  id: PeerId,
  identityStorage: Storage,
): Promise<boolean> {
  const { network = DEFAULT_NETWORK, signal } = options

  try {
    const [isKeyOutdated, hasAccess] = await Promise.all([
      isOutdated(identityStorage, id),
      loginRequest ? isLoggedIn(loginRequest, id) : isStillEnrolled(identityStorage, id, network),
    ])

    return hasAccess && !isKeyOutdated && !signal?.aborted
  } catch (error) {
    if (isStorageFailure(error)) {
      return false
    }

    throw error
  }
}

async function isStillEnrolled(storage: Storage, id: PeerId, network: string): Promise<boolean> {
  const usersStorage = storageOfFeature(await storageOfKey(storage, id), 'users', network)
  return (await usersStorage.get(DEVICE_REMOVED_KEY)) === undefined
}

/** True if `connect()` is going to start as this identity, whether online or offline. */
async function isLoggedIn(request: FirstRequest, id: PeerId): Promise<boolean> {
  try {
    const answer = await awaitAnswer(request)
    if (answer === 'done' || answer === 'signed-out') {
      return false // Either answer means that nobody is logged in now.
    }

    // The login handler does not always name the id of the user's identity.
    const isLastUser = answer.userId === request.lastUserId
    const isSameIdentity = (answer.id ?? id) === id
    return isLastUser && isSameIdentity
  } catch (error) {
    return allowsOfflineStart(error)
  }
}
