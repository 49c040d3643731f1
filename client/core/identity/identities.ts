// The API `identities`, which lists, exports, imports and deletes the persistent identities on this
// device.

import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import type { Identities, PersistentIdentity } from '../api.ts'
import { announceDeletion } from './announcements.ts'
import { checkName } from './argument-checks.ts'
import type { StoredIdentity } from './database.ts'
import { exportBackup, importBackup } from './identity-backup.ts'
import { openDevice } from './open-device.ts'
import { notFoundError, readIdentity } from './stored-identity.ts'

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
