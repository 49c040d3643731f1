// Exports an identity as a text that is encrypted with a passphrase, and imports such a text. A
// backup holds only the *root*, the secret seed from which the identity's keys are derived.

import { identityError } from '../../../protocol/core/base/identity-errors.ts'
import { type PeerId, peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import {
  type BackupProblem,
  makeBackup,
  openBackup,
} from '../../../protocol/core/identity/storage/backup.ts'
import { newSecrets, wipeSecrets } from '../../../protocol/core/identity/storage/identity-record.ts'
import { checkName, checkPassphrase, readPassphraseOption } from './argument-checks.ts'
import type { Database } from './database.ts'
import { openDevice } from './open-device.ts'
import {
  decryptSecrets,
  type ProblemDescription,
  readIdentity,
  storeIdentity,
} from './stored-identity.ts'

/** `passphrase` encrypts the backup. `options.unlock` is the passphrase of the stored identity. */
export async function exportBackup(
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
export async function importBackup(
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
