// Signs a device out, which deletes its persistent identity and everything that it has stored.

import type { SignOutOptions } from '../api.ts'
import { checkOptions } from '../base/options.ts'
import { announceDeletion, signedOutError } from './announcements.ts'
import type { ManagedClient } from './identity.ts'
import { storageOfKey } from './key-storage.ts'
import { type IdentityLocation, readIdentity, withUnlocked } from './stored-identity.ts'
import { attemptAtEdge, waitUntilSent } from './unsent-work.ts'

/** The client's use of its identity. */
interface IdentityUse {
  /** Keeps the client from closing when the identity's deletion is announced. */
  stopWatching(): void
  /** Closes the client's connection to the identity's database. */
  release(): Promise<void>
}

/**
 * Waits for unsent work, removes this device at the edge, deletes the identity, and closes the
 * client. Closing comes last, because an application may leave the page as soon as the client has
 * closed.
 */
export async function signOut(
  location: IdentityLocation,
  client: ManagedClient,
  use: IdentityUse,
  options: SignOutOptions = {},
): Promise<void> {
  checkOptions('signOut', options, ['discardUnsent', 'timeoutMs'])

  const { device, name } = location
  const keepsUnsent = options.discardUnsent !== true
  if (keepsUnsent && (await readIdentity(device, name)) !== undefined) {
    try {
      await withUnlocked(location, async ({ id, storage }) => {
        await waitUntilSent(client, await storageOfKey(storage, id), options.timeoutMs)
      })
    } catch (error) {
      // The user should be asked to discard work only if signing out would then succeed. So the
      // login first checks that it can end, and our error stops it from going further.
      await client.parts.login?.signOut(() => Promise.reject(error))
      throw error
    }
  }

  const leave = async () => {
    // Close the clients in other tabs first. The removal at the edge would close them too, but
    // with the misleading reason `device-removed`.
    use.stopWatching()
    announceDeletion(device, name)
    await attemptAtEdge(client.features?.extensions.leave?.())
  }

  // If the client has a login (the option `auth`), the login runs `leave` just before it ends,
  // because the request to the edge still needs a token.
  await (client.parts.login?.signOut(leave) ?? leave())

  try {
    await use.release()
    await device.erase(name)
    announceDeletion(device, name)
  } finally {
    await client.close(signedOutError())
  }
}
