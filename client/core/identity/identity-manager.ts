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
import {
  IDENTITY_NAME_LENGTH_MAX,
  PASSPHRASE_LENGTH_MAX,
} from '../../../protocol/core/identity/storage/limits.ts'
import type { StorageCrypto } from '../../../protocol/core/identity/storage/passphrase-encryption.ts'
import type { Identities, IdentitySecret, PersistentIdentity, SignOutOptions } from '../api.ts'
import { checkOptions } from '../base/options.ts'
import { subtleFor } from '../base/platform.ts'
import type { IdentityChoice } from '../base/types.ts'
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
  awaitSent,
  FIRST,
  FORMER,
  leftovers,
  OUTDATED,
  replaced,
  signedOut,
  storageOfKey,
  watchEnd,
} from './identity-lifecycle.ts'
import { rootFromSecret } from './identity-secret.ts'
import { browserDevice } from './indexeddb.ts'
import { PassStore } from './pass-store.ts'
import { nodeDevice } from './sqlite.ts'
import type { Storage } from './storage.ts'

function checkChosen(what: string, choice: IdentityChoice): Exclude<IdentityChoice, string> {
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

function checkName(what: string, name: string): void {
  if (typeof name !== 'string') {
    throw new TypeError(`${what} must be a string`)
  }

  // Any printable ASCII character is allowed, because names are often user ids such as 'auth0|17'
  // or email addresses.
  if (name.length > IDENTITY_NAME_LENGTH_MAX || !/^[!-~]+$/.test(name)) {
    throw new RangeError(`${what} is not well formed: ${JSON.stringify(name)}`)
  }
}

function checkPassphrase(what: string, passphrase: string): void {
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

function checkDirectory(what: string, directory: string | undefined): void {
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
function takeOption<Name extends string>(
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

/** The tab that holds this lock may call `secret()`, and change the identity's root. */
const SECRET_LOCK = 'secret'

/** Where an identity is stored, and how to open it. */
interface Place {
  readonly device: Device
  readonly cryptography: StorageCrypto & { readonly suite: Suite }
  readonly name: string
  readonly passphrase: string | undefined
}

/** A stored identity that has been decrypted. */
interface Unlocked {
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

  const { name, passphrase, secret, directory } = checkChosen('connect: identity', chosen)
  const place = { ...(await deviceFor(directory, device)), name, passphrase }
  const database = await place.device.open(name)

  try {
    const unlocked = await unlockOrCreate(place, database, secret, signal)
    const { id, secrets, storage } = unlocked
    const opened = await withKeys(place, unlocked, await rootsIn(storage, FORMER))
    wipe(secrets)

    const { ended, stop } = watchEnd(place.device, database, name, id)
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
      signOut: (client, options) => signOut(place, client, { stop, release }, options),
      replace: (...args) => replace(place, id, ...args),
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
  place: Place,
  database: Database,
  secret: IdentitySecret | undefined,
  signal: AbortSignal,
): Promise<Unlocked> {
  const { suite } = place.cryptography
  const current = async () => {
    const stored = await database.identity()
    return stored && unlock(place, database, stored)
  }
  const isUsable = async ({ id, storage }: Unlocked) =>
    !secret || !(await storage.get(OUTDATED + id))
  let unlocked = await current()
  if (unlocked && (await isUsable(unlocked))) {
    return unlocked
  }

  // Tabs that start at the same time take turns, so that only the first one calls `secret()`, which
  // may prompt the user.
  const release = secret && (await database.lock(SECRET_LOCK, { signal }))
  try {
    unlocked = await current()

    if (unlocked && (await isUsable(unlocked))) {
      return unlocked
    }

    const root = secret ? await orAborted(rootFromSecret(suite.hash, secret), signal) : undefined
    if (unlocked && root) {
      await exchangeRoot(place, database, unlocked, root)
    } else {
      await add(place, database, newSecrets(suite.random, root))
    }

    return await unlock(place, database, await database.identity())
  } finally {
    release?.()
  }
}

async function unlock(
  place: Place,
  database: Database,
  stored: StoredIdentity | 'damaged' | undefined,
): Promise<Unlocked> {
  const { secrets, peer } = await secretsOf(place, stored)
  const storage = await encryptedStorage(place.cryptography, secrets.store, database)
  return { id: peerIdText(peer.id), secrets, peer, storage }
}

/**
 * Runs the work on its own connection to the database, which stays open if the client closes
 * meanwhile.
 */
async function withUnlocked<Result>(
  place: Place,
  work: (unlocked: Unlocked, database: Database) => Promise<Result>,
): Promise<Result> {
  const database = await place.device.open(place.name)
  let unlocked: Unlocked | undefined

  try {
    unlocked = await unlock(place, database, await database.identity())
    return await work(unlocked, database)
  } finally {
    if (unlocked) {
      wipe(unlocked.secrets)
    }

    await (unlocked?.storage ?? database).close()
  }
}

const rootsIn = async (storage: Storage, folder: string) =>
  (await storage.list(folder)).map(([, root]) => root)

async function withKeys(
  { cryptography: { suite } }: Place,
  { storage: whole, secrets, peer }: Omit<Unlocked, 'id'>,
  formerRoots: Uint8Array[],
) {
  const withFeatureKey = async (identity: Identity, root: Uint8Array) => ({
    ...identity,
    featureKey: await suite.hash.hmac(root, FEATURE_KEY_LABEL),
  })
  const identity = await withFeatureKey(
    await withDeviceSession(suite, peer, secrets.isOriginal, whole),
    secrets.root,
  )
  const former = await Promise.all(
    formerRoots.map(async (root) =>
      withFeatureKey(await withSession(suite, await identityFromRoot(suite, root)), root),
    ),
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
  place: Place,
  database: Database,
  old: Unlocked,
  root: Uint8Array,
  isAccepted = false,
): Promise<void> {
  const id = peerIdText((await identityFromRoot(place.cryptography.suite, root)).id)
  if (id === old.id) {
    return old.storage.commit(new Map([[OUTDATED + id, undefined]]))
  }

  const changes = new Map(isAccepted ? await leftovers(old.storage, id) : [])
  if ((await old.storage.list(FORMER)).length === 0) {
    changes.set(FIRST + old.id, NO_BYTES)
  }

  for (const [key, attempted] of await old.storage.list(ATTEMPTED)) {
    if (key !== ATTEMPTED + id) {
      changes.set(key.replace(ATTEMPTED, FORMER), attempted)
    }
  }

  await old.storage.commit(
    changes.set(FORMER + old.id, old.secrets.root).set(OUTDATED + id, undefined),
  )
  await add(place, database, { ...old.secrets, root, isOriginal: false }, true)
  announce(place.device, place.name, id)
}

function replace<Result>(
  place: Place,
  id: PeerId,
  secret: IdentitySecret,
  handOver: (next: OpenIdentity) => Promise<Result>,
  abandoned: readonly string[] = [],
): Promise<Result> {
  return withUnlocked(place, async (old, database) => {
    const { storage } = old
    await storage.lock(SECRET_LOCK) // Closing the storage releases it.

    if (peerIdText(((await database.identity()) as StoredIdentity).id) !== id) {
      throw replaced()
    }

    const root = await rootFromSecret(place.cryptography.suite.hash, secret)
    const used = [old.secrets.root, ...(await rootsIn(storage, FORMER))]
    if (used.some((each) => equalBytes(each, root))) {
      throw new WaypostError('identity-locked', 'the new secret has been used before', {
        reason: 'secret-failed',
        hint: 'Raise the `version` of `createIdentitySecret`, or create a new passkey or recovery phrase.',
      })
    }

    const secrets = { ...old.secrets, root, isOriginal: false }
    const peer = await identityFromRoot(place.cryptography.suite, root)

    // An interrupted attempt may have moved documents to the identity of yet another secret.
    for (const each of abandoned) {
      await storeAttempt(place, storage, each)
    }

    const keys = await withKeys(place, { storage, secrets, peer }, [
      ...used,
      ...(await rootsIn(storage, ATTEMPTED)),
    ])
    await storage.commit(new Map([[ATTEMPTED + keys.identity.id, root]]))

    const next = { ...keys, release: async () => {} }
    successors.add(next)

    const result = await handOver(next)
    await exchangeRoot(place, database, old, root, true)
    return result
  })
}

async function storeAttempt({ cryptography }: Place, storage: Storage, secret: string) {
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
  const place = { ...(await deviceFor(directory)), name, passphrase: undefined }

  const storedId = describe(name, await read(place.device, name))?.id
  if (storedId === undefined || storedId === unlessId) {
    return
  }

  await withUnlocked(place, ({ storage }) =>
    storage.commit(new Map([[OUTDATED + storedId, NO_BYTES]])),
  )
}

/**
 * Deletes the identity before the client closes, because an application may leave the page as soon
 * as it has closed.
 */
async function signOut(
  place: Place,
  client: ManagedClient,
  own: { stop(): void; release(): Promise<void> },
  options: SignOutOptions = {},
): Promise<void> {
  checkOptions('signOut', options, ['discardUnsent', 'timeoutMs'])

  const { device, name } = place
  if (options.discardUnsent !== true && (await read(device, name)) !== undefined) {
    await withUnlocked(place, async ({ id, storage }) => {
      const hasFormer = (await storage.list(FORMER)).length > 0
      await awaitSent(client, await storageOfKey(storage, id, hasFormer), options.timeoutMs)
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
    await client.close(signedOut())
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
  const { secrets } = await secretsOf(
    { device, cryptography, name, passphrase: unlock },
    await read(device, name),
  )
  const text = await makeBackup(cryptography, secrets.root, passphrase)
  wipe(secrets)

  return text
}

const BACKUP_REASONS: Readonly<Record<BackupProblem, readonly [IdentityReason, string]>> = {
  damaged: ['backup-damaged', 'this text is not a complete backup; copy all of it'],
  newer: [
    'backup-damaged',
    'this backup is from a newer version of Waypost; update this application',
  ],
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

  if (typeof backup !== 'string') {
    throw new TypeError('import: backup must be a string')
  }

  checkPassphrase('import: passphrase', passphrase)
  const lock = takeOption('import', 'lock', options)
  const { device, cryptography } = await deviceFor(directory)
  const taken = () =>
    identityError('identity-taken', `there is already an identity '${name}' ${device.where}`)

  if ((await read(device, name)) !== undefined) {
    throw taken()
  }

  const root = await openBackup(cryptography, backup, passphrase)
  if (typeof root === 'string') {
    throw identityError(...BACKUP_REASONS[root])
  }

  const secrets = newSecrets(cryptography.suite.random, root)
  const database = await device.open(name)

  try {
    const id = await add({ device, cryptography, name, passphrase: lock }, database, secrets)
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

  const { device } = await deviceFor(directory)
  if (!(await device.names()).includes(name)) {
    throw notFound(device, name)
  }

  // Clients that were not told first would take the deletion for an eviction.
  announce(device, name)
  await device.erase(name)
  announce(device, name)
}

async function deviceFor(
  directory: string | undefined,
  hosted?: Device,
): Promise<Pick<Place, 'device' | 'cryptography'>> {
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
async function read(device: Device, name: string): Promise<StoredIdentity | 'damaged' | undefined> {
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
async function add(
  { device, cryptography, name, passphrase }: Place,
  database: Database,
  secrets: Secrets,
  overwrites = false,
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

  return (await database.add({ id, locked, sealed, key }, overwrites)) ? id : undefined
}

const OPEN_REASONS: Readonly<Record<OpenProblem, readonly [IdentityReason, string]>> = {
  damaged: ['identity-damaged', 'is damaged; forget it and import a backup'],
  locked: ['passphrase-missing', 'needs its passphrase'],
  'wrong-passphrase': ['wrong-passphrase', 'cannot be opened with this passphrase'],
}

async function secretsOf(
  { device, cryptography, name, passphrase }: Place,
  stored: StoredIdentity | 'damaged' | undefined,
): Promise<Pick<Unlocked, 'secrets' | 'peer'>> {
  const failed = (problem: OpenProblem, more = '') => {
    const [reason, why] = OPEN_REASONS[problem]
    return identityError(reason, `the identity '${name}' ${device.where} ${why}${more}`)
  }

  if (stored === undefined) {
    throw notFound(device, name)
  }

  if (stored === 'damaged') {
    throw failed(stored)
  }

  const { id, locked, sealed, key } = stored
  const secrets = await openSecrets(cryptography, key, { name, id, locked }, sealed, passphrase)
  if (typeof secrets === 'string') {
    throw failed(secrets, !locked && secrets === 'wrong-passphrase' ? '; it has none' : '')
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

function notFound(device: Device, name: string): WaypostError {
  return identityError('identity-unknown', `there is no identity '${name}' ${device.where}`)
}

function wipe(secrets: Secrets): void {
  secrets.root.fill(0)
  secrets.store.fill(0)
}
