// Finds the *device*, which is the place where this platform stores persistent identities.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { requireSubtle } from '../base/platform.ts'
import { checkDirectory } from './argument-checks.ts'
import { browserDevice } from './indexeddb.ts'
import { openSuite } from './open-suite.ts'
import { nodeDevice } from './sqlite.ts'
import type { IdentityLocation } from './stored-identity.ts'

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

  const device = isBrowser ? browserDevice : nodeDevice(subtle, directory)
  if (device === undefined) {
    throw new WaypostError('unsupported', 'identities need IndexedDB or Node')
  }

  return { device, cryptography: { subtle, suite: await openSuite() } }
}
