// Creates, opens, lists, exports, imports and deletes the persistent identities on a device.

import { equalBytes } from '../../../protocol/core/base/bytes.ts'
import { type ErrorCode, WaypostError } from '../../../protocol/core/base/errors.ts'
import { orAborted } from '../../../protocol/core/base/promises.ts'
import type { Subtle, SubtleKey } from '../../../protocol/core/crypto/subtle-crypto.ts'
import { type PeerId, peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { FEATURE_KEY_LABEL, identityFromRoot } from '../../../protocol/core/identity/root-key.ts'
import { type BackupProblem, makeBackup, openBackup } from '../../../protocol/core/identity/storage/backup.ts'
import {
  newSecrets,
  type OpenProblem,
  openSecrets,
  type Secrets,
  sealSecrets,
} from '../../../protocol/core/identity/storage/identity-record.ts'
import {
  IDENTITY_NAME_LENGTH_MAX,
  PASSPHRASE_LENGTH_MAX,
} from '../../../protocol/core/identity/storage/limits.ts'
import type { StorageCrypto } from '../../../protocol/core/identity/storage/passphrase-encryption.ts'
import type { Identities, PersistentIdentity } from '../api.ts'
import { checkOptions } from '../base/options.ts'
import type { IdentityChoice } from '../base/types.ts'
import { withDeviceSession } from './device-session.ts'
import { type Database, type Device, encryptedStorage, type StoredIdentity } from './encrypted-storage.ts'
import { type OpenIdentity, openSuite } from './identity.ts'
import { rootFromSecret } from './identity-secret.ts'
import { browserDevice } from './indexeddb.ts'
import { PassStore } from './pass-store.ts'
import { nodeDevice } from './sqlite.ts'

function checkChosen(what: string, choice: IdentityChoice): Exclude<IdentityChoice, string> {
  if (typeof choice === 'string') {
    checkName(what, choice)
    return { name: choice }
  }
  if (typeof choice !== 'object' || choice === null)
    throw new TypeError(`${what} must be a name, or { name, secret?, passphrase? }`)
  checkOptions(what, choice, ['name', 'secret', 'passphrase', 'directory'])
  // A `secret` that is undefined by mistake would silently give each device its own identity.
  if ('secret' in choice && typeof choice.secret !== 'function')
    throw new TypeError(`${what}: secret must be a function, which is called once per device`)
  checkName(`${what}: name`, choice.name)
  if (choice.passphrase !== undefined) checkPassphrase(`${what}: passphrase`, choice.passphrase)
  checkDirectory(what, choice.directory)
  return choice
}

function checkName(what: string, name: string): void {
  if (typeof name !== 'string') throw new TypeError(`${what} must be a string`)
  // Any printable ASCII character is allowed, because names are often user ids such as 'auth0|17' or email addresses.
  if (name.length > IDENTITY_NAME_LENGTH_MAX || !/^[!-~]+$/.test(name))
    throw new RangeError(`${what} is not well formed: ${JSON.stringify(name)}`)
}

function checkPassphrase(what: string, passphrase: string): void {
  if (typeof passphrase !== 'string') throw new TypeError(`${what} must be a string`)
  if (passphrase === '') throw new RangeError(`${what} must not be empty`)
  if (passphrase.length > PASSPHRASE_LENGTH_MAX)
    throw new RangeError(`${what} must have at most ${PASSPHRASE_LENGTH_MAX} characters`)
}

function checkDirectory(what: string, directory: string | undefined): void {
  if (directory === undefined) return
  if (typeof directory !== 'string') throw new TypeError(`${what}: the directory must be a string`)
  if (directory === '') throw new RangeError(`${what}: the directory must not be empty`)
}

/** Reads a passphrase from an options object, and rejects any other option. */
function takeOption<Name extends string>(
  what: string,
  option: Name,
  options: { readonly [name in Name]?: string } | undefined,
): string | undefined {
  checkOptions(what, options, [option])
  const passphrase = options?.[option]
  if (passphrase !== undefined) checkPassphrase(`${what}: ${option}`, passphrase)
  return passphrase
}

/** Opens an identity for connect(). Creates it if this name is new. */
export async function openPersistentIdentity(
  chosen: IdentityChoice,
  signal = new AbortController().signal,
): Promise<OpenIdentity> {
  const { name, passphrase, secret, directory } = checkChosen('connect: identity', chosen)
  const { device, cryptography } = await deviceFor(directory)
  const { suite } = cryptography
  const database = await device.open(name)
  try {
    if ((await database.identity()) === undefined) {
      // Tabs that start at the same time take turns, so that only the first one calls `secret()`, which may prompt the user.
      const unlock = secret && (await database.lock('secret', { signal }))
      try {
        if ((await database.identity()) === undefined) {
          const root = secret && (await orAborted(rootFromSecret(suite.hash, secret), signal))
          await add(device, database, cryptography, name, newSecrets(suite.random, root), passphrase)
        }
      } finally {
        unlock?.()
      }
    }
    const stored = await database.identity()
    const secrets = await secretsOf(device, cryptography, name, stored, passphrase)
    const storage = await encryptedStorage(cryptography, secrets.store, database)
    const identity = {
      ...(await withDeviceSession(suite, secrets, storage)),
      featureKey: await suite.hash.hmac(secrets.root, FEATURE_KEY_LABEL),
    }
    wipe(secrets)
    return { identity, storage, passes: new PassStore(storage), release: storage.close }
  } catch (problem) {
    database.close()
    throw signal.aborted
      ? new WaypostError('aborted', 'connect was aborted', { cause: signal.reason })
      : problem
  }
}

export function identitiesIn(directory?: string): Identities {
  return {
    list: () => list(directory),
    export: (...args) => exportBackup(directory, ...args),
    import: (...args) => importBackup(directory, ...args),
    forget: (name) => forget(directory, name),
  }
}

async function list(directory: string | undefined): Promise<readonly PersistentIdentity[]> {
  const { device } = await deviceFor(directory)
  const names = [...(await device.names())].sort()
  const all = await Promise.all(names.map(async (name) => describe(name, await read(device, name))))
  return all.filter((identity) => identity !== undefined)
}

async function exportBackup(
  directory: string | undefined,
  name: string,
  passphrase: string,
  options?: { readonly unlock?: string },
): Promise<string> {
  checkName('export: name', name)
  checkPassphrase('export: passphrase', passphrase)
  const unlock = takeOption('export', 'unlock', options)
  const { device, cryptography } = await deviceFor(directory)
  const secrets = await secretsOf(device, cryptography, name, await read(device, name), unlock)
  const text = await makeBackup(cryptography, secrets.root, passphrase)
  wipe(secrets)
  return text
}

const BACKUP_CODES: Readonly<Record<BackupProblem, readonly [ErrorCode, string]>> = {
  damaged: ['backup-damaged', 'this text is not a complete backup; copy all of it'],
  newer: ['backup-damaged', 'this backup is from a newer version of Waypost; update this application'],
  'wrong-passphrase': ['wrong-passphrase', 'the passphrase of the backup is wrong'],
}

async function importBackup(
  directory: string | undefined,
  name: string,
  backup: string,
  passphrase: string,
  options?: { readonly lock?: string },
): Promise<PeerId> {
  checkName('import: name', name)
  if (typeof backup !== 'string') throw new TypeError('import: backup must be a string')
  checkPassphrase('import: passphrase', passphrase)
  const lock = takeOption('import', 'lock', options)
  const { device, cryptography } = await deviceFor(directory)
  const taken = () =>
    new WaypostError('identity-taken', `there is already an identity '${name}' ${device.where}`)
  if ((await read(device, name)) !== undefined) throw taken()
  const root = await openBackup(cryptography, backup, passphrase)
  if (typeof root === 'string') throw new WaypostError(...BACKUP_CODES[root])
  const secrets = newSecrets(cryptography.suite.random, root)
  const database = await device.open(name)
  try {
    const id = await add(device, database, cryptography, name, secrets, lock)
    if (id === undefined) throw taken()
    return peerIdText(id)
  } finally {
    wipe(secrets)
    database.close()
  }
}

/** Deletes an identity and everything it stored. Other tabs that use it get `storage-failed`. */
async function forget(directory: string | undefined, name: string): Promise<void> {
  checkName('forget: name', name)
  const { device } = await deviceFor(directory)
  if (!(await device.names()).includes(name)) throw notFound(device, name)
  await device.erase(name)
}

async function deviceFor(
  directory: string | undefined,
): Promise<{ device: Device; cryptography: StorageCrypto }> {
  checkDirectory('identities', directory)
  const subtle = (globalThis.crypto as Crypto | undefined)?.subtle as unknown as Subtle | undefined
  if (subtle === undefined)
    throw new WaypostError(
      'unsupported',
      'identities need crypto.subtle; serve the page from https: or localhost',
    )
  const isBrowser = typeof indexedDB !== 'undefined'
  if (isBrowser && directory !== undefined)
    throw new TypeError('identities: a browser has no directories; leave out the directory')
  const device = isBrowser ? browserDevice : nodeDevice(subtle, directory)
  if (device === undefined) throw new WaypostError('unsupported', 'identities need IndexedDB or Node')
  return { device, cryptography: { subtle, suite: await openSuite() } }
}

/** Returns undefined if there is no identity of this name. */
async function read(device: Device, name: string): Promise<StoredIdentity | 'damaged' | undefined> {
  if (!(await device.names()).includes(name)) return undefined
  const database = await device.open(name)
  try {
    return await database.identity()
  } finally {
    database.close()
  }
}

/** Resolves to the id, or to undefined if another tab or process created the identity first. */
async function add(
  device: Device,
  database: Database,
  cryptography: StorageCrypto,
  name: string,
  secrets: Secrets,
  passphrase: string | undefined,
): Promise<Uint8Array | undefined> {
  const { id } = await identityFromRoot(cryptography.suite, secrets.root)
  const algorithm = { name: 'AES-GCM', length: 256 }
  // WebCrypto returns a single key for a symmetric algorithm, although our type for `generateKey` declares only key pairs.
  const key: SubtleKey = await cryptography.subtle.generateKey(algorithm, device.extractable, [
    'encrypt',
    'decrypt',
  ])
  const locked = passphrase !== undefined
  const sealed = await sealSecrets(cryptography, key, { name, id, locked }, secrets, passphrase)
  return (await database.add({ id, locked, sealed, key })) ? id : undefined
}

const OPEN_CODES: Readonly<Record<OpenProblem, readonly [ErrorCode, string]>> = {
  damaged: ['identity-damaged', 'is damaged; forget it and import a backup'],
  locked: ['identity-locked', 'needs its passphrase'],
  'wrong-passphrase': ['wrong-passphrase', 'cannot be opened with this passphrase'],
}

async function secretsOf(
  device: Device,
  cryptography: StorageCrypto,
  name: string,
  stored: StoredIdentity | 'damaged' | undefined,
  passphrase: string | undefined,
): Promise<Secrets> {
  const failed = (problem: OpenProblem, more = '') => {
    const [code, why] = OPEN_CODES[problem]
    return new WaypostError(code, `the identity '${name}' ${device.where} ${why}${more}`)
  }
  if (stored === undefined) throw notFound(device, name)
  if (stored === 'damaged') throw failed(stored)
  const { id, locked, sealed, key } = stored
  const secrets = await openSecrets(cryptography, key, { name, id, locked }, sealed, passphrase)
  if (typeof secrets === 'string')
    throw failed(secrets, !locked && secrets === 'wrong-passphrase' ? '; it has none' : '')
  const opened = await identityFromRoot(cryptography.suite, secrets.root)
  if (!equalBytes(opened.id, id)) throw failed('damaged')
  return secrets
}

function describe(
  name: string,
  stored: StoredIdentity | 'damaged' | undefined,
): PersistentIdentity | undefined {
  if (stored === 'damaged') return { name, id: undefined, locked: false }
  return stored && { name, id: peerIdText(stored.id), locked: stored.locked }
}

function notFound(device: Device, name: string): WaypostError {
  return new WaypostError('identity-unknown', `there is no identity '${name}' ${device.where}`)
}

function wipe(secrets: Secrets): void {
  secrets.root.fill(0)
  secrets.store.fill(0)
}
