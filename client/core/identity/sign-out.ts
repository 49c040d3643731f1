// Signs a device out, which deletes its persistent identity and everything that it has stored.

import type { SignOutOptions } from '../api.ts'
import { checkOptions } from '../base/options.ts'
import { announceDeletion, signedOutError } from './announcements.ts'
import { waitBestEffort } from './best-effort.ts'
import { storageOfKey } from './key-storage.ts'
import type { SignOutClient } from './open-identity.ts'
import { type IdentityLocation, readIdentity, withUnlocked } from './stored-identity.ts'
import { waitUntilSent } from './unsent-work.ts'

/** A client's hold on its identity. */
interface IdentityHandle {
  /** Keeps the client from closing when the identity's deletion is announced. */
  stopWatching(): void
  /** Closes the client's connection to the identity's database. */
  release(): Promise<void>
}

/**
 * Waits for unsent work, removes this device at the edge, deletes the identity, and closes the
 * client. Closing comes last, because an application may navigate away as soon as that happens.
 *
 * Rejects with `unsent-work` if some work is still unsent at the timeout. The application may then
 * ask its user, and call this again with `discardUnsent`.
 */
export async function signOut(
  location: IdentityLocation,
  client: SignOutClient,
  identityHandle: IdentityHandle,
  options: SignOutOptions = {},
): Promise<void> {
  checkOptions('signOut', options, ['discardUnsent', 'timeoutMs'])

  const { device, name } = location
  const { login } = client.parts

  const waitsForUnsent = options.discardUnsent !== true
  if (waitsForUnsent && (await readIdentity(device, name)) !== undefined) {
    await waitForUnsentWork(location, client, options.timeoutMs)
  }

  const removeDevice = async () => {
    // Close the clients in other tabs first. The removal at the edge would close them too, but
    // with the misleading reason `device-removed`.
    identityHandle.stopWatching()
    announceDeletion(device, name)
    await waitBestEffort(client.features?.extensions.leave?.())
  }

  if (login === undefined) {
    await removeDevice()
  } else {
    // The login runs this just before it ends, because the request to the edge still needs a token.
    await login.signOut(removeDevice)
  }

  try {
    await identityHandle.release()
    await device.erase(name)

    // Announce it again, for clients that have opened the identity since the first announcement.
    announceDeletion(device, name)
  } finally {
    await client.close(signedOutError())
  }
}

async function waitForUnsentWork(
  location: IdentityLocation,
  client: SignOutClient,
  timeoutMs: number | undefined,
): Promise<void> {
  try {
    await withUnlocked(location, async ({ id, storage }) => {
      await waitUntilSent(client, await storageOfKey(storage, id), timeoutMs)
    })
  } catch (error) {
    // If the login cannot be ended anyway, we report that instead. Otherwise the user might agree
    // to discard their work, only to find that they cannot sign out.
    await client.parts.login?.assertCanSignOut()
    throw error
  }
}
