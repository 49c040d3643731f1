// The API `identities`, which lists, exports, imports and deletes the persistent identities on this
// device.

import { identityError } from '../../../protocol/core/base/identity-errors.ts'
import { type PeerId, peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import {
  type BackupProblem,
  makeBackup,
  openBackup,
} from '../../../protocol/core/identity/storage/backup.ts'
import { newSecrets, wipeSecrets } from '../../../protocol/core/identity/storage/identity-record.ts'
import type { Identities, PersistentIdentity } from '../api.ts'
import { announceDeletion } from './announcements.ts'
import type { Database, StoredIdentity } from './database/database.ts'
import {
  checkName,
  checkPassphrase,
  decryptSecrets,
  notFoundError,
  openDevice,
  type ProblemDescription,
  readIdentity,
  readPassphraseOption,
  storeIdentity,
} from './stored-identity.ts'

/**
 * Manages the persistent identities in a folder, as `identities` does for the default one. Use it
 * if you pass `directory` to `createClient()`.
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
    names.map(async (name) => describeIdentity(name, await readIdentity(device, name))),
  )

  return all.filter((identity) => identity !== undefined)
}

/** Deletes an identity and everything it stored. Its clients close with `signed-out`. */
async function forget(directory: string | undefined, name: string): Promise<void> {
  checkName('forget: name', name)

  const { device } = await openDevice(directory)
  if (!(await device.names()).includes(name)) {
    throw notFoundError(device, name)
  }

  // We tell the identity's open clients first, or they would think that the browser had evicted
  // their storage. The second announcement reaches any that have opened in between.
  announceDeletion(device, name)
  await device.erase(name)
  announceDeletion(device, name)
}

function describeIdentity(
  name: string,
  stored: StoredIdentity | 'damaged' | undefined,
): PersistentIdentity | undefined {
  if (stored === 'damaged') {
    return { name, id: undefined, locked: false }
  }

  return stored && { name, id: peerIdText(stored.id), locked: stored.locked }
}

// ---- backups ------------------------------------------------------------------------------------
//
// A backup is a text that holds only the identity's root, encrypted with a passphrase.

/** `passphrase` encrypts the backup. `options.unlock` is the passphrase of the stored identity. */
async function exportBackup(
  directory: string | undefined,
  name: string,
  passphrase: string,
  options?: { readonly unlock?: string },
): Promise<string> {
  checkName('export: name', name)
  checkPassphrase('export: passphrase', passphrase)

  const unlockPassphrase = readPassphraseOption('export', 'unlock', options)
  const { device, cryptography } = await openDevice(directory)
  const stored = await readIdentity(device, name)
  const { secrets } = await decryptSecrets(
    { device, cryptography, name, passphrase: unlockPassphrase },
    stored,
  )

  try {
    return await makeBackup(cryptography, secrets.root, passphrase)
  } finally {
    wipeSecrets(secrets)
  }
}

const BACKUP_PROBLEMS: Readonly<Record<BackupProblem, ProblemDescription>> = {
  damaged: { reason: 'backup-damaged', text: 'this text is not a complete backup; copy all of it' },
  newer: {
    reason: 'backup-damaged',
    text: 'this backup is from a newer version of Waypost; update this application',
  },
  'wrong-passphrase': { reason: 'wrong-passphrase', text: 'the passphrase of the backup is wrong' },
}

/**
 * `passphrase` decrypts the backup. `options.lock` becomes the passphrase of the stored identity.
 */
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
  const lockPassphrase = readPassphraseOption('import', 'lock', options)

  const { device, cryptography } = await openDevice(directory)
  const takenError = () =>
    identityError('identity-taken', `there is already an identity '${name}' ${device.where}`)

  if ((await readIdentity(device, name)) !== undefined) {
    throw takenError()
  }

  // A string is the name of a problem.
  const root = await openBackup(cryptography, backup, passphrase)
  if (typeof root === 'string') {
    const { reason, text } = BACKUP_PROBLEMS[root]
    throw identityError(reason, text)
  }

  const secrets = newSecrets(cryptography.suite.random, root)
  let database: Database | undefined

  try {
    database = await device.open(name)

    const location = { device, cryptography, name, passphrase: lockPassphrase }
    const id = await storeIdentity(location, database, secrets)
    if (id === undefined) {
      throw takenError()
    }

    return peerIdText(id)
  } finally {
    wipeSecrets(secrets)
    database?.close()
  }
}
