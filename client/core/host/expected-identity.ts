// Predicts which stored identity the client is going to open, before it has got that far. This
// lets early-storage.ts show a returning user's data, but never data that the client would
// withhold.
//
// With the option `auth`, a page has at once asked the application's server who is logged in.
// `loginRequest` is that request, and is undefined without `auth`.

import { DEFAULT_NETWORK } from '../../../protocol/core/base/names.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import { allowsOfflineStart, awaitAnswer } from '../edge/login-handler.ts'
import type { FirstRequest } from '../edge/login-request.ts'
import type { PendingClient } from '../edge/pending-client.ts'
import { formatUser, parseUser, toIdentityName } from '../identity/identity-name.ts'
import { storageOfKey } from '../identity/key-storage.ts'
import { isOutdated } from '../identity/root-history.ts'
import { DEVICE_REMOVED_KEY, type Storage, storageOfFeature } from '../identity/storage.ts'

/**
 * Resolves to the name under which the identity is stored. Resolves to undefined if there is none,
 * or if it is about to be replaced or needs a passphrase.
 */
export async function predictIdentityName({
  options: { identity, replace },
  loginRequest,
}: PendingClient): Promise<string | undefined> {
  if (replace !== undefined) {
    return undefined
  }

  // We expect the user who was last logged in on this device.
  if (loginRequest !== undefined) {
    const { previousUser } = loginRequest
    return previousUser === undefined ? undefined : toIdentityName(parseUser(previousUser))
  }

  if (typeof identity === 'string') {
    return identity
  }

  const needsPassphrase = identity?.passphrase !== undefined
  return needsPassphrase ? undefined : identity?.name
}

/** With `auth`, we expect the network of the user who was last logged in on this device. */
export function predictNetwork({ options, loginRequest }: PendingClient): string {
  const previousUser = loginRequest?.previousUser
  return previousUser === undefined
    ? (options.network ?? DEFAULT_NETWORK)
    : parseUser(previousUser).network
}

/**
 * Resolves to true if the client is going to accept the stored identity. The edge must not have
 * refused its key, and its user must still have access on this device.
 */
export async function willStartAs(
  { options, loginRequest }: PendingClient,
  id: PeerId,
  identityStorage: Storage,
): Promise<boolean> {
  const { network = DEFAULT_NETWORK } = options
  const [isKeyOutdated, hasAccess] = await Promise.all([
    isOutdated(identityStorage, id),
    loginRequest ? willLogInAs(loginRequest, id) : isStillEnrolled(identityStorage, id, network),
  ])

  return hasAccess && !isKeyOutdated
}

/** The feature `users` leaves a mark when it learns that the user has removed this device. */
async function isStillEnrolled(storage: Storage, id: PeerId, network: string): Promise<boolean> {
  const usersStorage = storageOfFeature(await storageOfKey(storage, id), 'users', network)
  return (await usersStorage.get(DEVICE_REMOVED_KEY)) === undefined
}

/**
 * Mirrors `logIn` in client/login.ts, which starts as the last user if the server is unreachable.
 */
async function willLogInAs(request: FirstRequest, id: PeerId): Promise<boolean> {
  try {
    const answer = await awaitAnswer(request)

    // The answer describes a user, or else it is a word that means that nobody is logged in.
    const isSignedOut = typeof answer === 'string'
    if (isSignedOut) {
      return false
    }

    // The server does not always name the id of the user's identity.
    const isLastUser = formatUser(answer) === request.previousUser
    const isSameIdentity = (answer.id ?? id) === id
    return isLastUser && isSameIdentity
  } catch (error) {
    return allowsOfflineStart(error)
  }
}
