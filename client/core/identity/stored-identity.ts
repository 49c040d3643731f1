// Reads, decrypts and writes the record in which a device stores a persistent identity.
// identity-manager.ts and the code for backups and replacements build on these functions.
//
// The record holds two secrets: the *root*, from which the identity's keys are derived, and the key
// that encrypts its storage. A user can replace the root, for example after a theft. The *former*
// roots then stay in that storage.

import { equalBytes } from '../../../protocol/core/base/bytes.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { type IdentityReason, identityError } from '../../../protocol/core/base/identity-errors.ts'
import type { SubtleKey } from '../../../protocol/core/crypto/subtle-crypto.ts'
import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import type { Identity as Signer } from '../../../protocol/core/identity/keys.ts'
import { type PeerId, peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { FEATURE_KEY_LABEL, identityFromRoot } from '../../../protocol/core/identity/root-key.ts'
import {
  type OpenProblem,
  openSecrets,
  type Secrets,
  sealSecrets,
  wipeSecrets,
} from '../../../protocol/core/identity/storage/identity-record.ts'
import type { StorageCrypto } from '../../../protocol/core/identity/storage/passphrase-encryption.ts'
import { requireSubtle } from '../base/platform.ts'
import { checkDirectory } from './argument-checks.ts'
import type { Database, Device, StoredIdentity } from './database.ts'
import { withDeviceSession } from './device-session.ts'
import { encryptedStorage } from './encrypted-storage.ts'
import { type Identity, openSuite, withSession } from './identity.ts'
import { browserDevice } from './indexeddb.ts'
import { storageAfterReplacement } from './key-storage.ts'
import { PassStore } from './pass-store.ts'
import { nodeDevice } from './sqlite.ts'
import type { Storage } from './storage.ts'

/** Where an identity is stored, and how to open it. */
export interface IdentityLocation {
  readonly device: Device
  readonly cryptography: StorageCrypto & { readonly suite: Suite }
  readonly name: string
  readonly passphrase: string | undefined
}

/** A stored identity that has been decrypted. */
export interface UnlockedIdentity {
  readonly id: PeerId
  readonly secrets: Secrets
  /** The signing key, which is slow to derive where WebCrypto lacks ML-DSA. */
  readonly signer: Signer
  /** The identity's whole storage. Each root that has replaced the first has a folder in it. */
  readonly storage: Storage & { close(): Promise<void> }
}

export interface ProblemDescription {
  readonly reason: IdentityReason
  readonly text: string
}

export async function unlock(
  location: IdentityLocation,
  database: Database,
  stored: StoredIdentity | 'damaged' | undefined,
): Promise<UnlockedIdentity> {
  const { secrets, signer } = await decryptSecrets(location, stored)
  const storage = await encryptedStorage(location.cryptography, secrets.storageKey, database)
  return { id: peerIdText(signer.id), secrets, signer, storage }
}

/**
 * Runs the work on its own connection to the database, which stays open if the client closes
 * meanwhile.
 */
export async function withUnlocked<Result>(
  location: IdentityLocation,
  work: (unlocked: UnlockedIdentity, database: Database) => Promise<Result>,
): Promise<Result> {
  const database = await location.device.open(location.name)
  let unlocked: UnlockedIdentity | undefined

  try {
    unlocked = await unlock(location, database, await database.identity())
    return await work(unlocked, database)
  } finally {
    if (unlocked) {
      wipeSecrets(unlocked.secrets)
    }

    // Closing the storage also closes the database below it.
    await (unlocked?.storage ?? database).close()
  }
}

export async function readRoots(storage: Storage, folder: string): Promise<Uint8Array[]> {
  const entries = await storage.list(folder)
  return entries.map(([, root]) => root)
}

/**
 * Derives what a client needs from the roots: the current identity with its part of the storage,
 * and the former identities.
 */
export async function deriveKeys(
  { cryptography: { suite } }: IdentityLocation,
  { storage, secrets, signer }: Omit<UnlockedIdentity, 'id'>,
  formerRoots: Uint8Array[],
) {
  // Features derive their own keys from the feature key, so that they never see the root.
  const withFeatureKey = async (identity: Identity, root: Uint8Array) => ({
    ...identity,
    featureKey: await suite.hash.hmac(root, FEATURE_KEY_LABEL),
  })

  const current = await withDeviceSession(suite, signer, secrets.isOriginal, storage)
  const identity = await withFeatureKey(current, secrets.root)

  const former = await Promise.all(
    formerRoots.map(async (root) => {
      const formerSigner = await identityFromRoot(suite, root)
      return withFeatureKey(await withSession(suite, formerSigner), root)
    }),
  )

  const keyStorage =
    formerRoots.length === 0 ? storage : await storageAfterReplacement(storage, identity.id)

  return {
    identity,
    former: former.filter(({ id }) => id !== identity.id),
    storage: keyStorage,
    passes: new PassStore(keyStorage),
  }
}

/**
 * Chooses where identities are stored: in IndexedDB in a browser, and in files in Node. A client on
 * another platform, such as a Durable Object, brings its own storage as `hosted`.
 */
export async function openDevice(
  directory: string | undefined,
  hosted?: Device,
): Promise<Pick<IdentityLocation, 'device' | 'cryptography'>> {
  checkDirectory('identities', directory)
  const subtle = requireSubtle('identities')
  const isBrowser = typeof indexedDB !== 'undefined'
  if (isBrowser && directory !== undefined) {
    throw new TypeError('identities: a browser has no directories; leave out the directory')
  }

  if (isBrowser && (!indexedDB.databases || !globalThis.navigator?.locks)) {
    throw new WaypostError('unsupported', 'identities need indexedDB.databases and navigator.locks')
  }

  const device = hosted ?? (isBrowser ? browserDevice : nodeDevice(subtle, directory))
  if (device === undefined) {
    throw new WaypostError('unsupported', 'identities need IndexedDB or Node')
  }

  return { device, cryptography: { subtle, suite: await openSuite() } }
}

/** Returns undefined if there is no identity of this name. */
export async function readIdentity(
  device: Device,
  name: string,
): Promise<StoredIdentity | 'damaged' | undefined> {
  if (!(await device.names()).includes(name)) {
    return undefined
  }

  const database = await device.open(name)
  try {
    return await database.identity()
  } finally {
    database.close()
  }
}

/** Resolves to the id, or to undefined if another tab or process created the identity first. */
export async function storeIdentity(
  { device, cryptography, name, passphrase }: IdentityLocation,
  database: Database,
  secrets: Secrets,
  { overwrites = false } = {},
): Promise<Uint8Array | undefined> {
  const { id } = await identityFromRoot(cryptography.suite, secrets.root)
  const algorithm = { name: 'AES-GCM', length: 256 }

  // WebCrypto returns a single key for a symmetric algorithm, although our type for `generateKey`
  // declares only key pairs.
  const key: SubtleKey = await cryptography.subtle.generateKey(algorithm, device.extractable, [
    'encrypt',
    'decrypt',
  ])

  // The secrets are encrypted with that new key, and also with the passphrase if there is one.
  const locked = passphrase !== undefined
  const sealed = await sealSecrets(cryptography, key, { name, id, locked }, secrets, passphrase)

  const isStored = await database.add({ id, locked, sealed, key }, overwrites)
  return isStored ? id : undefined
}

const OPEN_PROBLEMS: Readonly<Record<OpenProblem, ProblemDescription>> = {
  damaged: { reason: 'identity-damaged', text: 'is damaged; forget it and import a backup' },
  locked: { reason: 'passphrase-missing', text: 'needs its passphrase' },
  'wrong-passphrase': { reason: 'wrong-passphrase', text: 'cannot be opened with this passphrase' },
}

/** Rejects if the identity is missing or damaged, or if the passphrase does not open it. */
export async function decryptSecrets(
  { device, cryptography, name, passphrase }: IdentityLocation,
  stored: StoredIdentity | 'damaged' | undefined,
): Promise<Pick<UnlockedIdentity, 'secrets' | 'signer'>> {
  const openError = (problem: OpenProblem, detail = '') => {
    const { reason, text } = OPEN_PROBLEMS[problem]
    return identityError(reason, `the identity '${name}' ${device.where} ${text}${detail}`)
  }

  if (stored === undefined) {
    throw notFoundError(device, name)
  }

  if (stored === 'damaged') {
    throw openError(stored)
  }

  const { id, locked, sealed, key } = stored
  const secrets = await openSecrets(cryptography, key, { name, id, locked }, sealed, passphrase)
  if (typeof secrets === 'string') {
    // A string names the reason why the secrets could not be opened. If the caller has given a
    // passphrase although the identity has none, the message says so.
    const isPassphraseNeedless = !locked && secrets === 'wrong-passphrase'
    throw openError(secrets, isPassphraseNeedless ? '; it has none' : '')
  }

  const signer = await identityFromRoot(cryptography.suite, secrets.root)
  if (!equalBytes(signer.id, id)) {
    throw openError('damaged')
  }

  return { secrets, signer }
}

export function notFoundError(device: Device, name: string): WaypostError {
  return identityError('identity-unknown', `there is no identity '${name}' ${device.where}`)
}
