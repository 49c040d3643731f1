// Finds, decrypts and writes the record in which a device stores a persistent identity. The record
// holds two secrets: the identity's root, and the key that encrypts its storage.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { equalBytes } from '../../../protocol/core/base/formats/bytes.ts'
import { type IdentityReason, identityError } from '../../../protocol/core/base/identity-errors.ts'
import type { SubtleKey } from '../../../protocol/core/crypto/subtle-crypto.ts'
import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import type { Signer } from '../../../protocol/core/identity/keys.ts'
import { type PeerId, peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { identityFromRoot } from '../../../protocol/core/identity/root-key.ts'
import {
  IDENTITY_NAME_LENGTH_MAX,
  type OpenProblem,
  openSecrets,
  PASSPHRASE_LENGTH_MAX,
  type Secrets,
  sealSecrets,
  wipeSecrets,
} from '../../../protocol/core/identity/storage/identity-record.ts'
import type { StorageCrypto } from '../../../protocol/core/identity/storage/passphrase-encryption.ts'
import { loadCode } from '../base/lazy-code.ts'
import { checkOptions } from '../base/options.ts'
import { requireSubtle } from '../base/platform.ts'
import type { Database, Device, StoredIdentity } from './database/database.ts'
import { encryptedStorage } from './database/encrypted-storage.ts'
import { browserDevice } from './database/indexeddb.ts'
import { openSuite } from './open-suite.ts'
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
  /** The decrypted view of the identity's database. Closing it closes the database. */
  readonly storage: Storage & { close(): Promise<void> }
}

export interface ProblemDescription {
  readonly reason: IdentityReason
  readonly text: string
}

/** The caller must wipe the secrets when it no longer needs them. */
export async function unlock(
  location: IdentityLocation,
  database: Database,
  stored: StoredIdentity | 'damaged' | undefined,
): Promise<UnlockedIdentity> {
  const { secrets, signer } = await decryptSecrets(location, stored)

  try {
    const storage = await encryptedStorage(location.cryptography, secrets.storageKey, database)
    return { id: peerIdText(signer.id), secrets, signer, storage }
  } catch (error) {
    wipeSecrets(secrets)
    throw error
  }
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

/**
 * Resolves to the peer id as bytes, or to undefined if another tab or process created the identity
 * first.
 */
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
  const hasPassphrase = passphrase !== undefined
  const publicFields = { id, locked: hasPassphrase }
  const sealed = await sealSecrets(
    cryptography,
    key,
    { name, ...publicFields },
    secrets,
    passphrase,
  )

  const isStored = await database.add({ ...publicFields, sealed, key }, overwrites)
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
): Promise<{ readonly secrets: Secrets; readonly signer: Signer }> {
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

  const { id, locked: hasPassphrase, sealed, key } = stored
  const metadata = { name, id, locked: hasPassphrase }
  const opened = await openSecrets(cryptography, key, metadata, sealed, passphrase)
  if (isOpenProblem(opened)) {
    const isPassphraseNeedless = !hasPassphrase && opened === 'wrong-passphrase'
    throw openError(opened, isPassphraseNeedless ? '; it has none' : '')
  }

  const signer = await identityFromRoot(cryptography.suite, opened.root)
  if (!equalBytes(signer.id, id)) {
    wipeSecrets(opened)
    throw openError('damaged')
  }

  return { secrets: opened, signer }
}

function isOpenProblem(result: Secrets | OpenProblem): result is OpenProblem {
  return typeof result === 'string'
}

export function notFoundError(device: Device, name: string): WaypostError {
  return identityError('identity-unknown', `there is no identity '${name}' ${device.where}`)
}

const loadSqlite = () => loadCode(() => import('./database/sqlite.ts'))

/** Chooses where identities are stored: in IndexedDB in a browser, and in files in Node. */
export async function openDevice(
  directory: string | undefined,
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

  const device = isBrowser ? browserDevice : (await loadSqlite()).nodeDevice(subtle, directory)
  if (device === undefined) {
    throw new WaypostError('unsupported', 'identities need IndexedDB or Node')
  }

  return { device, cryptography: { subtle, suite: await openSuite() } }
}

// ---- arguments ----------------------------------------------------------------------------------
//
// `what` names the call and the argument in error messages.

export function checkName(what: string, name: string): void {
  if (typeof name !== 'string') {
    throw new TypeError(`${what} must be a string`)
  }

  // Any printable ASCII character is allowed, because names are often user ids such as 'auth0|17'
  // or email addresses.
  if (name.length > IDENTITY_NAME_LENGTH_MAX || !/^[!-~]+$/.test(name)) {
    throw new RangeError(`${what} is not well formed: ${JSON.stringify(name)}`)
  }
}

export function checkPassphrase(what: string, passphrase: string): void {
  if (typeof passphrase !== 'string') {
    throw new TypeError(`${what} must be a string`)
  }

  if (passphrase === '') {
    throw new RangeError(`${what} must not be empty`)
  }

  if (passphrase.length > PASSPHRASE_LENGTH_MAX) {
    throw new RangeError(`${what} must have at most ${PASSPHRASE_LENGTH_MAX} characters`)
  }
}

export function checkDirectory(what: string, directory: string | undefined): void {
  if (directory === undefined) {
    return
  }

  if (typeof directory !== 'string') {
    throw new TypeError(`${what}: the directory must be a string`)
  }

  if (directory === '') {
    throw new RangeError(`${what}: the directory must not be empty`)
  }
}

/** Reads a passphrase from an options object, and rejects any other option. */
export function readPassphraseOption<Name extends string>(
  what: string,
  option: Name,
  options: { readonly [name in Name]?: string } | undefined,
): string | undefined {
  checkOptions(what, options, [option])

  const passphrase = options?.[option]
  if (passphrase !== undefined) {
    checkPassphrase(`${what}: ${option}`, passphrase)
  }

  return passphrase
}
