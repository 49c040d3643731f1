// Opens a feature's storage in a browser while the client is still starting, so that the feature
// can show stored data sooner. Decrypting the storage needs only AES-GCM and HMAC, so this waits
// neither for the code of features and logins to download nor for the identity's keys.
//
// It handles only the plain case of a returning user. Whenever the client would have to create,
// derive or refuse an identity, or hash a passphrase, the feature waits for the client instead.

import { type ErrorCode, WaypostError } from '../../protocol/core/base/errors.ts'
import { WireError } from '../../protocol/core/base/formats/bytes.ts'
import { DEFAULT_NETWORK } from '../../protocol/core/base/names.ts'
import type { Suite } from '../../protocol/core/crypto/suite.ts'
import { nativeHash } from '../../protocol/core/crypto/webcrypto.ts'
import { type PeerId, peerIdText } from '../../protocol/core/identity/peer-id.ts'
import { openSecrets, wipeSecrets } from '../../protocol/core/identity/storage/identity-record.ts'
import type { StorageCrypto } from '../../protocol/core/identity/storage/passphrase-encryption.ts'
import type { BaseWaypost } from '../core/api.ts'
import { requireSubtle } from '../core/base/platform.ts'
import { watchIdentityEnd } from '../core/identity/announcements.ts'
import type { Database } from '../core/identity/database/database.ts'
import { encryptedStorage } from '../core/identity/database/encrypted-storage.ts'
import { browserDevice, openExistingDatabase } from '../core/identity/database/indexeddb.ts'
import { isOutdated, storageOfKey } from '../core/identity/key-storage.ts'
import { openSuite } from '../core/identity/open-suite.ts'
import { DEVICE_REMOVED_KEY, type Storage, storageOfFeature } from '../core/identity/storage.ts'
import { formatUser, parseUser, toIdentityName } from '../core/login/identity-name.ts'
import { allowsOfflineStart, awaitAnswer } from '../core/login/login-handler.ts'
import type { FirstRequest } from '../core/login/login-request.ts'
import { type Client, getClientEarly } from '../runtime/client.ts'

/** The codes with which storage fails, is missing from the browser, or has been closed. */
const STORAGE_FAILURE_CODES: readonly ErrorCode[] = ['storage-failed', 'unsupported', 'closed']

export interface EarlyStorage {
  readonly identityId: PeerId
  readonly network: string
  readonly suite: Pick<Suite, 'hash' | 'random'>
  /**
   * The feature's data that outlives a replacement of the identity's key. For a feature that keeps
   * all of its data, as documents do, these are the same entries as in `FeatureHost.storage`.
   */
  readonly storage: Storage
  /** Returns the same for another feature, which this one is built on. */
  storageOf(feature: string): Storage
  /**
   * Resolves to true if the client is expected to start with this identity. The feature may read
   * the storage before that, but must show nothing.
   */
  readonly isAllowed: Promise<boolean>
  /** Resolves when any tab has deleted or replaced the identity, or it has been evicted. */
  readonly ended: Promise<WaypostError>
  close(): Promise<void>
}

/**
 * Resolves to undefined if the feature has to wait for the client. That includes a failure of the
 * storage, because the client takes the same steps and reports it.
 */
export async function openEarlyStorage(
  waypost: BaseWaypost,
  feature: string,
): Promise<EarlyStorage | undefined> {
  const pending = getClientEarly(waypost, feature)
  const isStarting = !pending.isIdle && !pending.shared.isReady && waypost.state !== 'closed'
  if (!isStarting || typeof indexedDB === 'undefined') {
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
    early = await decryptStorage(pending, name, database, feature).catch(ignoreStorageFailure)
    return early
  } finally {
    // On success, the database stays open until the caller calls `early.close()`.
    if (early === undefined) {
      database.close()
    }
  }
}

/** Returns undefined if the storage has failed or a row is damaged, and rethrows other errors. */
export function ignoreStorageFailure(error: unknown): undefined {
  const hasFailureCode = error instanceof WaypostError && STORAGE_FAILURE_CODES.includes(error.code)
  if (hasFailureCode || error instanceof WireError) {
    return undefined
  }

  throw error
}

/** Resolves to undefined if the identity is missing or damaged, or needs a passphrase. */
async function decryptStorage(
  pending: Client,
  name: string,
  database: Database,
  feature: string,
): Promise<EarlyStorage | undefined> {
  const record = await database.identity()
  if (record === undefined || record === 'damaged') {
    return undefined
  }

  const cryptography = storageCryptography()
  const { id, locked, key: deviceKey, sealed: encryptedSecrets } = record
  const metadata = { name, id, locked }
  const passphrase = undefined
  const secrets = await openSecrets(cryptography, deviceKey, metadata, encryptedSecrets, passphrase)

  // Instead of the secrets, we may get the name of a problem, which the client will report.
  if (typeof secrets === 'string') {
    return undefined
  }

  const opening = encryptedStorage(cryptography, secrets.storageKey, database)
  const identityStorage = await opening.finally(() => wipeSecrets(secrets))

  const identityId = peerIdText(id)
  const network = predictNetwork(pending)
  const { ended, stop } = watchIdentityEnd(browserDevice, database, name, identityId)

  return {
    identityId,
    network,
    suite: cryptography.suite,
    storage: storageOfFeature(identityStorage, feature, network),
    storageOf: (other) => storageOfFeature(identityStorage, other, network),
    isAllowed: willStartAs(pending, identityId, identityStorage)
      .catch(ignoreStorageFailure)
      .then(Boolean),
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

// ---- predicting the identity --------------------------------------------------------------------
//
// We must never show data that the client would withhold, so we predict which stored identity it is
// going to open. With `auth`, a page has at once asked the login handler who is logged in, and
// `loginRequest` is that request.

/**
 * Resolves to the name under which the identity is stored. Resolves to undefined if there is none,
 * or if it is about to be replaced or needs a passphrase.
 */
async function predictIdentityName({
  options: { identity, replace },
  loginRequest,
}: Client): Promise<string | undefined> {
  if (replace !== undefined) {
    return undefined
  }

  // We expect the user who was last logged in on this device.
  if (loginRequest !== undefined) {
    const { previousUser } = loginRequest
    return previousUser === undefined ? undefined : toIdentityName(parseUser(previousUser))
  }

  if (typeof identity === 'string') {
    return identity
  }

  const needsPassphrase = identity?.passphrase !== undefined
  return needsPassphrase ? undefined : identity?.name
}

/** With `auth`, we expect the network of the user who was last logged in on this device. */
function predictNetwork({ options, loginRequest }: Client): string {
  const previousUser = loginRequest?.previousUser
  return previousUser === undefined
    ? (options.network ?? DEFAULT_NETWORK)
    : parseUser(previousUser).network
}

/**
 * Resolves to true if the client is going to accept the stored identity. The edge must not have
 * refused its key, and its user must still have access on this device.
 */
async function willStartAs(
  { options, loginRequest }: Client,
  id: PeerId,
  identityStorage: Storage,
): Promise<boolean> {
  const { network = DEFAULT_NETWORK } = options
  const [isKeyOutdated, hasAccess] = await Promise.all([
    isOutdated(identityStorage, id),
    loginRequest ? willLogInAs(loginRequest, id) : isStillEnrolled(identityStorage, id, network),
  ])

  return hasAccess && !isKeyOutdated
}

/** The feature `users` leaves a mark when it learns that the user has removed this device. */
async function isStillEnrolled(storage: Storage, id: PeerId, network: string): Promise<boolean> {
  const usersStorage = storageOfFeature(await storageOfKey(storage, id), 'users', network)
  return (await usersStorage.get(DEVICE_REMOVED_KEY)) === undefined
}

/**
 * Mirrors `logIn` in login.ts, which starts as the last user if the server is unreachable.
 */
async function willLogInAs(request: FirstRequest, id: PeerId): Promise<boolean> {
  try {
    const answer = await awaitAnswer(request)

    // The answer describes a user, or else it is a word that means that nobody is logged in.
    const isSignedOut = typeof answer === 'string'
    if (isSignedOut) {
      return false
    }

    // The server does not always name the id of the user's identity.
    const isLastUser = formatUser(answer) === request.previousUser
    const isSameIdentity = (answer.id ?? id) === id
    return isLastUser && isSameIdentity
  } catch (error) {
    return allowsOfflineStart(error)
  }
}
