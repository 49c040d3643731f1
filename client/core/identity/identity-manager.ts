// Creates, opens, lists, exports, imports, replaces and deletes the persistent identities on a
// device.

import { equalBytes } from '../../../protocol/core/base/bytes.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { type IdentityReason, identityError } from '../../../protocol/core/base/identity-errors.ts'
import { orAborted } from '../../../protocol/core/base/promises.ts'
import { NO_BYTES } from '../../../protocol/core/base/units.ts'
import type { SubtleKey } from '../../../protocol/core/crypto/subtle-crypto.ts'
import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import type { Identity as Peer } from '../../../protocol/core/identity/keys.ts'
import { type PeerId, peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { FEATURE_KEY_LABEL, identityFromRoot } from '../../../protocol/core/identity/root-key.ts'
import {
  type BackupProblem,
  makeBackup,
  openBackup,
} from '../../../protocol/core/identity/storage/backup.ts'
import {
  newSecrets,
  type OpenProblem,
  openSecrets,
  type Secrets,
  sealSecrets,
} from '../../../protocol/core/identity/storage/identity-record.ts'
import type { StorageCrypto } from '../../../protocol/core/identity/storage/passphrase-encryption.ts'
import type { Identities, IdentitySecret, PersistentIdentity, SignOutOptions } from '../api.ts'
import { checkOptions } from '../base/options.ts'
import { subtleFor } from '../base/platform.ts'
import type { IdentityChoice } from '../base/types.ts'
import {
  checkDirectory,
  checkIdentityChoice,
  checkName,
  checkPassphrase,
  readPassphraseOption,
} from './argument-checks.ts'
import { withDeviceSession } from './device-session.ts'
import {
  type Database,
  type Device,
  encryptedStorage,
  type StoredIdentity,
} from './encrypted-storage.ts'
import {
  type Identity,
  type IdentityLifecycle,
  type ManagedClient,
  type OpenIdentity,
  openSuite,
  withSession,
} from './identity.ts'
import {
  ATTEMPTED,
  announce,
  attemptAtEdge,
  FIRST,
  FORMER,
  leftoverDeletions,
  OUTDATED,
  replacedError,
  signedOutError,
  storageOfKey,
  waitUntilSent,
  watchEnd,
} from './identity-lifecycle.ts'
import { rootFromSecret } from './identity-secret.ts'
import { browserDevice } from './indexeddb.ts'
import { PassStore } from './pass-store.ts'
import { nodeDevice } from './sqlite.ts'
import type { Storage } from './storage.ts'

/** The tab that holds this lock may call `secret()`, and change the identity's root. */
const SECRET_LOCK = 'secret'

/** Where an identity is stored, and how to open it. */
interface IdentityLocation {
  readonly device: Device
  readonly cryptography: StorageCrypto & { readonly suite: Suite }
  readonly name: string
  readonly passphrase: string | undefined
}

/** A stored identity that has been decrypted. */
interface UnlockedIdentity {
  readonly id: PeerId
  readonly secrets: Secrets
  /** The signing key, which is slow to derive where WebCrypto lacks ML-DSA. */
  readonly peer: Peer
  /** The whole storage, including the folders of all keys. */
  readonly storage: Storage & { close(): Promise<void> }
}

/** The identities that `replace` has opened, but not stored yet. */
const successors = new WeakSet<object>()

/**
 * Opens an identity for connect(). Creates it if this name is new, and derives it again if the edge
 * has refused its key.
 */
export async function openPersistentIdentity(
  chosen: IdentityChoice,
  signal = new AbortController().signal,
  device?: Device,
): Promise<OpenIdentity> {
  if (successors.has(chosen as object)) {
    return chosen as unknown as OpenIdentity
  }

  const { name, passphrase, secret, directory } = checkIdentityChoice('connect: identity', chosen)
  const location = { ...(await openDevice(directory, device)), name, passphrase }
  const database = await location.device.open(name)

  try {
    const unlocked = await unlockOrCreate(location, database, secret, signal)
    const { id, secrets, storage } = unlocked
    const opened = await deriveKeys(location, unlocked, await readRoots(storage, FORMER))
    wipe(secrets)

    const { ended, stop } = watchEnd(location.device, database, name, id)
    const release = async (error?: WaypostError) => {
      stop()

      // If the mark cannot be written, the edge refuses the next client too, which then tries
      // again.
      if (error?.reason === 'identity-replaced' || error?.code === 'identity-conflict') {
        await storage.commit(new Map([[OUTDATED + id, NO_BYTES]])).catch(() => {})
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
  const isUsable = async ({ id, storage }: UnlockedIdentity) =>
    !secret || !(await storage.get(OUTDATED + id))

  let unlocked = await unlockStored()
  if (unlocked && (await isUsable(unlocked))) {
    return unlocked
  }

  // Tabs that start at the same time take turns, so that only the first one calls `secret()`, which
  // may prompt the user.
  const release = secret && (await database.lock(SECRET_LOCK, { signal }))
  try {
    unlocked = await unlockStored()
    if (unlocked && (await isUsable(unlocked))) {
      return unlocked
    }

    const root = secret ? await orAborted(rootFromSecret(suite.hash, secret), signal) : undefined
    if (unlocked && root) {
      await exchangeRoot(location, database, unlocked, root)
    } else {
      await storeIdentity(location, database, newSecrets(suite.random, root))
    }

    return await unlock(location, database, await database.identity())
  } finally {
    release?.()
  }
}

async function unlock(
  location: IdentityLocation,
  database: Database,
  stored: StoredIdentity | 'damaged' | undefined,
): Promise<UnlockedIdentity> {
  const { secrets, peer } = await decryptSecrets(location, stored)
  const storage = await encryptedStorage(location.cryptography, secrets.store, database)
  return { id: peerIdText(peer.id), secrets, peer, storage }
}

/**
 * Runs the work on its own connection to the database, which stays open if the client closes
 * meanwhile.
 */
async function withUnlocked<Result>(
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
      wipe(unlocked.secrets)
    }

    await (unlocked?.storage ?? database).close()
  }
}

async function readRoots(storage: Storage, folder: string): Promise<Uint8Array[]> {
  const entries = await storage.list(folder)
  return entries.map(([, root]) => root)
}

async function deriveKeys(
  { cryptography: { suite } }: IdentityLocation,
  { storage: whole, secrets, peer }: Omit<UnlockedIdentity, 'id'>,
  formerRoots: Uint8Array[],
) {
  const withFeatureKey = async (identity: Identity, root: Uint8Array) => ({
    ...identity,
    featureKey: await suite.hash.hmac(root, FEATURE_KEY_LABEL),
  })

  const current = await withDeviceSession(suite, peer, secrets.isOriginal, whole)
  const identity = await withFeatureKey(current, secrets.root)

  const former = await Promise.all(
    formerRoots.map(async (root) => {
      const formerPeer = await identityFromRoot(suite, root)
      return withFeatureKey(await withSession(suite, formerPeer), root)
    }),
  )

  const storage = await storageOfKey(whole, identity.id, formerRoots.length > 0)
  return {
    identity,
    former: former.filter(({ id }) => id !== identity.id),
    storage,
    passes: new PassStore(storage),
  }
}

/**
 * The old root is stored before it is overwritten, so a crash between the two steps loses nothing.
 * The data of other keys is deleted only if an edge has accepted the new one, because `secret()`
 * may have given a wrong answer.
 */
async function exchangeRoot(
  location: IdentityLocation,
  database: Database,
  old: UnlockedIdentity,
  root: Uint8Array,
  { isAccepted = false } = {},
): Promise<void> {
  const peer = await identityFromRoot(location.cryptography.suite, root)
  const id = peerIdText(peer.id)
  if (id === old.id) {
    return old.storage.commit(new Map([[OUTDATED + id, undefined]]))
  }

  const changes = new Map(isAccepted ? await leftoverDeletions(old.storage, id) : [])

  const formerRoots = await old.storage.list(FORMER)
  if (formerRoots.length === 0) {
    changes.set(FIRST + old.id, NO_BYTES)
  }

  for (const [key, attempted] of await old.storage.list(ATTEMPTED)) {
    if (key !== ATTEMPTED + id) {
      changes.set(key.replace(ATTEMPTED, FORMER), attempted)
    }
  }

  changes.set(FORMER + old.id, old.secrets.root)
  changes.set(OUTDATED + id, undefined)
  await old.storage.commit(changes)

  const secrets = { ...old.secrets, root, isOriginal: false }
  await storeIdentity(location, database, secrets, { overwrites: true })
  announce(location.device, location.name, id)
}

function replace<Result>(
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
    const used = [old.secrets.root, ...(await readRoots(storage, FORMER))]
    if (used.some((usedRoot) => equalBytes(usedRoot, root))) {
      throw new WaypostError('identity-locked', 'the new secret has been used before', {
        reason: 'secret-failed',
        hint: 'Raise the `version` of `createIdentitySecret`, or create a new passkey or recovery phrase.',
      })
    }

    const secrets = { ...old.secrets, root, isOriginal: false }
    const peer = await identityFromRoot(location.cryptography.suite, root)

    // An interrupted attempt may have moved documents to the identity of yet another secret.
    for (const abandonedSecret of abandoned) {
      await storeAttempt(location, storage, abandonedSecret)
    }

    const attempted = await readRoots(storage, ATTEMPTED)
    const keys = await deriveKeys(location, { storage, secrets, peer }, [...used, ...attempted])
    await storage.commit(new Map([[ATTEMPTED + keys.identity.id, root]]))

    const next = { ...keys, release: async () => {} }
    successors.add(next)

    const result = await handOver(next)
    await exchangeRoot(location, database, old, root, { isAccepted: true })
    return result
  })
}

async function storeAttempt({ cryptography }: IdentityLocation, storage: Storage, secret: string) {
  const root = await rootFromSecret(cryptography.suite.hash, () => secret)
  const { id } = await identityFromRoot(cryptography.suite, root)
  await storage.commit(new Map([[ATTEMPTED + peerIdText(id), root]]))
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
  const storedId = describe(name, stored)?.id
  if (storedId === undefined || storedId === unlessId) {
    return
  }

  await withUnlocked(location, ({ storage }) =>
    storage.commit(new Map([[OUTDATED + storedId, NO_BYTES]])),
  )
}

/**
 * Deletes the identity before the client closes, because an application may leave the page as soon
 * as it has closed.
 */
async function signOut(
  location: IdentityLocation,
  client: ManagedClient,
  own: { stop(): void; release(): Promise<void> },
  options: SignOutOptions = {},
): Promise<void> {
  checkOptions('signOut', options, ['discardUnsent', 'timeoutMs'])

  const { device, name } = location
  if (options.discardUnsent !== true && (await readIdentity(device, name)) !== undefined) {
    await withUnlocked(location, async ({ id, storage }) => {
      const hasFormer = (await storage.list(FORMER)).length > 0
      await waitUntilSent(client, await storageOfKey(storage, id, hasFormer), options.timeoutMs)
    })
  }

  const leave = async () => {
    // The other tabs must close first. Otherwise the edge would close them as a removed device.
    own.stop()
    announce(device, name)
    await attemptAtEdge(client.features?.extensions.leave?.())
  }

  await (client.parts.login?.signOut(leave) ?? leave())

  try {
    await own.release()
    await device.erase(name)
    announce(device, name)
  } finally {
    await client.close(signedOutError())
  }
}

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
    names.map(async (name) => describe(name, await readIdentity(device, name))),
  )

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

  const unlock = readPassphraseOption('export', 'unlock', options)
  const { device, cryptography } = await openDevice(directory)
  const stored = await readIdentity(device, name)
  const { secrets } = await decryptSecrets(
    { device, cryptography, name, passphrase: unlock },
    stored,
  )

  const text = await makeBackup(cryptography, secrets.root, passphrase)
  wipe(secrets)

  return text
}

interface ProblemDescription {
  readonly reason: IdentityReason
  readonly text: string
}

const BACKUP_PROBLEMS: Readonly<Record<BackupProblem, ProblemDescription>> = {
  damaged: { reason: 'backup-damaged', text: 'this text is not a complete backup; copy all of it' },
  newer: {
    reason: 'backup-damaged',
    text: 'this backup is from a newer version of Waypost; update this application',
  },
  'wrong-passphrase': { reason: 'wrong-passphrase', text: 'the passphrase of the backup is wrong' },
}

async function importBackup(
  directory: string | undefined,
  name: string,
  backup: string,
  passphrase: string,
  options?: { readonly lock?: string },
): Promise<PeerId> {
  checkName('import: name', name)

  if (typeof backup !== 'string') {
    throw new TypeError('import: backup must be a string')
  }

  checkPassphrase('import: passphrase', passphrase)
  const lock = readPassphraseOption('import', 'lock', options)

  const { device, cryptography } = await openDevice(directory)
  const taken = () =>
    identityError('identity-taken', `there is already an identity '${name}' ${device.where}`)

  if ((await readIdentity(device, name)) !== undefined) {
    throw taken()
  }

  const root = await openBackup(cryptography, backup, passphrase)
  if (typeof root === 'string') {
    const { reason, text } = BACKUP_PROBLEMS[root]
    throw identityError(reason, text)
  }

  const secrets = newSecrets(cryptography.suite.random, root)
  const database = await device.open(name)

  try {
    const location = { device, cryptography, name, passphrase: lock }
    const id = await storeIdentity(location, database, secrets)
    if (id === undefined) {
      throw taken()
    }

    return peerIdText(id)
  } finally {
    wipe(secrets)
    database.close()
  }
}

/** Deletes an identity and everything it stored. Its clients close with `signed-out`. */
async function forget(directory: string | undefined, name: string): Promise<void> {
  checkName('forget: name', name)

  const { device } = await openDevice(directory)
  if (!(await device.names()).includes(name)) {
    throw notFoundError(device, name)
  }

  // Clients that were not told first would take the deletion for an eviction.
  announce(device, name)
  await device.erase(name)
  announce(device, name)
}

async function openDevice(
  directory: string | undefined,
  hosted?: Device,
): Promise<Pick<IdentityLocation, 'device' | 'cryptography'>> {
  checkDirectory('identities', directory)
  const subtle = subtleFor('identities')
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
async function readIdentity(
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
async function storeIdentity(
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

async function decryptSecrets(
  { device, cryptography, name, passphrase }: IdentityLocation,
  stored: StoredIdentity | 'damaged' | undefined,
): Promise<Pick<UnlockedIdentity, 'secrets' | 'peer'>> {
  const failed = (problem: OpenProblem, detail = '') => {
    const { reason, text } = OPEN_PROBLEMS[problem]
    return identityError(reason, `the identity '${name}' ${device.where} ${text}${detail}`)
  }

  if (stored === undefined) {
    throw notFoundError(device, name)
  }

  if (stored === 'damaged') {
    throw failed(stored)
  }

  const { id, locked, sealed, key } = stored
  const secrets = await openSecrets(cryptography, key, { name, id, locked }, sealed, passphrase)
  if (typeof secrets === 'string') {
    const isPassphraseNeedless = !locked && secrets === 'wrong-passphrase'
    throw failed(secrets, isPassphraseNeedless ? '; it has none' : '')
  }

  const peer = await identityFromRoot(cryptography.suite, secrets.root)
  if (!equalBytes(peer.id, id)) {
    throw failed('damaged')
  }

  return { secrets, peer }
}

function describe(
  name: string,
  stored: StoredIdentity | 'damaged' | undefined,
): PersistentIdentity | undefined {
  if (stored === 'damaged') {
    return { name, id: undefined, locked: false }
  }

  return stored && { name, id: peerIdText(stored.id), locked: stored.locked }
}

function notFoundError(device: Device, name: string): WaypostError {
  return identityError('identity-unknown', `there is no identity '${name}' ${device.where}`)
}

function wipe(secrets: Secrets): void {
  secrets.root.fill(0)
  secrets.store.fill(0)
}
