// Implements `createClient()` with the option `auth`. It asks the application's login handler who
// is logged in, and opens that user's *identity* (their keys) on this device. If the handler cannot
// be reached, it opens the identity of the device's last user.
//
// The handler is a route on the application's server. Its answer for a logged-in user is a *grant*:
// the user's id and network, a token for the edge, and the id of the user's identity if there is
// one yet. With the option `replace: { identity: true }`, the user gets a new identity.
//
// A device that does not have the identity yet derives it from a *secret*. The server issues that,
// unless the page that calls `createClient()` passes a function for it in the option `secret`.

import type { LoginGrant } from '../protocol/core/access/login.ts'
import { WaypostError } from '../protocol/core/base/errors.ts'
import type { ClientOptions } from './core/api.ts'
import type { WaypostClient } from './core/client.ts'
import { LastUser } from './core/edge/last-user.ts'
import { signedOutError } from './core/edge/login-grants.ts'
import {
  type Auth,
  allowsOfflineStart,
  awaitAnswer,
  callLoginHandler,
  checkAuth,
} from './core/edge/login-handler.ts'
import { type FirstRequest, sendFirstRequest } from './core/edge/login-request.ts'
import { checkServerHasNoSecret, chooseSecret } from './core/edge/login-secret.ts'
import { LoginSession } from './core/edge/login-session.ts'
import { markOutdated } from './core/identity/identity-manager.ts'
import {
  formatUser,
  type NetworkUser,
  parseUser,
  toIdentityName,
} from './core/identity/identity-name.ts'
import { followAccess } from './login-access.ts'
import { followClaims } from './login-claims.ts'

interface LoginOptions extends ClientOptions {
  /** The folder in which identities are stored. `waypost/node` sets it. */
  readonly directory?: string
}

/**
 * Opens the client once the user is known. Its options have `network`, `identity` and `token`, but
 * no `auth`.
 */
type OpenClient = (options: ClientOptions, login: LoginSession) => Promise<WaypostClient>

/** `sentRequest` is the first request to the handler, if the caller has already sent it. */
export async function startWithLogin(
  loginOptions: LoginOptions,
  sentRequest: FirstRequest | undefined,
  open: OpenClient,
): Promise<WaypostClient> {
  checkLoginOptions(loginOptions)
  const {
    auth,
    userId: expectedUserId,
    secret: pageSecret,
    directory,
    onSignedOut: _,
    ...clientOptions
  } = loginOptions
  const isReplacing = clientOptions.replace?.identity === true

  // Find out who is logged in.
  const lastUser = new LastUser(auth, directory)
  const request = sentRequest ?? sendFirstRequest(auth, loginOptions, await lastUser.get())
  const { user, firstGrant } = await logIn(lastUser, request, clientOptions.signal)
  const { network, userId } = user
  if (userId !== (expectedUserId ?? userId)) {
    throw new WaypostError(
      'signed-out',
      `the login handler names another user than '${expectedUserId}'`,
      {
        hint: 'Pass the same `userId` to the client as to `backend.authorize()`.',
      },
    )
  }

  if (pageSecret !== undefined && firstGrant !== undefined) {
    checkServerHasNoSecret(firstGrant)
  }

  // Decide where the user's identity is stored, and from which secret it is derived.
  const hasServerSecret = pageSecret === undefined
  const session = new LoginSession({ auth, user, hasServerSecret, grant: firstGrant })
  const location = { name: await toIdentityName(user), directory }
  const secret = await chooseSecret(session, { firstGrant, pageSecret, isReplacing })

  // An identity that is marked as outdated is derived again when it is opened.
  if (isReplacing) {
    await markOutdated(location)
  } else if (firstGrant?.id !== undefined) {
    // The user may have replaced their identity on another device since they were last here.
    await markOutdated({ ...location, unlessId: firstGrant.id })
  }

  // Open the client, and make sure that its identity is the one that the server knows.
  const identity = { name: location.name, secret, ...(directory !== undefined && { directory }) }
  const token = () => requestToken(session)
  const client = await open({ ...clientOptions, network, identity, token }, session).catch(
    (error) => {
      const isConflict = error instanceof WaypostError && error.cause === 'identity-conflict'
      throw isConflict ? conflictError(session) : error
    },
  )

  if (!isReplacing && serverKnowsOtherIdentity(session, client.api.id)) {
    throw conflictError(session)
  }

  // The handler has named the user, even if this device has not reached the edge yet.
  Object.assign(client.api, { userId })

  followLogin(client, session, lastUser)
  followAccess(client, session)
  await followClaims(client, session)

  return client
}

/**
 * Gets a token from the handler, for the option `token`. Only the second client that
 * `replaceIdentity()` connects uses that option. The first one gets its tokens from the session.
 */
async function requestToken(session: LoginSession): Promise<string> {
  const grant = await session.request({ action: 'connect' })
  return grant.token
}

/** Returns false if there is no grant yet, or if the server knows no identity for the user. */
function serverKnowsOtherIdentity({ grant }: LoginSession, ownId: string): boolean {
  return typeof grant?.id === 'string' && grant.id !== ownId
}

function conflictError({ hasServerSecret }: LoginSession): WaypostError {
  const advice = hasServerSecret
    ? "If your server's IDENTITY_SECRET has changed, put the former one back."
    : 'The secret is not the one that the user had before.'
  return new WaypostError('identity-conflict', 'this user already has another identity', {
    hint: `${advice} If that one is lost, pass \`replace: { identity: true }\`.`,
  })
}

/**
 * Asks the handler to end all logins of the user. A login that has already ended cannot end the
 * others, so its 401 does not count as success.
 */
export async function endAllLogins(auth: Auth): Promise<void> {
  checkAuth(auth)

  const answer = await callLoginHandler(auth, { action: 'sign-out-everywhere' })
  if (answer !== 'done') {
    throw signedOutError()
  }
}

function checkLoginOptions(
  options: LoginOptions,
): asserts options is LoginOptions & { auth: Auth } {
  const { auth, secret, identity, token, network } = options
  checkAuth(auth as Auth)

  if (identity !== undefined || token !== undefined) {
    throw new TypeError('createClient: `auth` replaces `identity` and `token`, so leave those out')
  }

  if (network !== undefined) {
    throw new TypeError(
      'createClient: with `auth`, your server names the network, in `createBackend(env, { network })`',
    )
  }

  if (secret !== undefined && typeof secret !== 'function') {
    throw new TypeError('createClient: secret must be a function, which is called once per device')
  }
}

/** Waits for the handler's first answer. `firstGrant` is undefined after an offline start. */
async function logIn(
  lastUser: LastUser,
  { previousUser, ...request }: FirstRequest,
  signal: AbortSignal | undefined,
): Promise<{ user: NetworkUser; firstGrant?: LoginGrant }> {
  try {
    const answer = await awaitAnswer(request)

    // Instead of a grant, the answer can be a word that means that nobody is logged in.
    const isSignedOut = typeof answer === 'string'
    if (isSignedOut || formatUser(answer) !== previousUser) {
      lastUser.forget(previousUser)
    }

    if (isSignedOut) {
      throw signedOutError()
    }

    return { user: answer, firstGrant: answer }
  } catch (error) {
    signal?.throwIfAborted()

    // An offline start must not let in a user whom the handler has refused.
    if (error instanceof WaypostError && error.code === 'not-allowed') {
      lastUser.forget(previousUser)
    }

    if (!allowsOfflineStart(error) || previousUser === undefined) {
      throw error
    }

    // The handler is unreachable, so we start offline as this device's last user.
    return { user: parseUser(previousUser) }
  }
}

/** Closes the client when its login ends, and keeps track of the device's last user. */
function followLogin(client: WaypostClient, session: LoginSession, lastUser: LastUser): void {
  const { failures } = client.parts
  lastUser.set(formatUser(session))

  // Another tab has seen a different login, so we check ours instead of waiting for the next token.
  const stopWatching = lastUser.watch(() => {
    session.tokens.refresh().catch(failures.reporter('checking the login'))
  })

  client.api.signal.addEventListener('abort', () => {
    const { error } = client.api
    stopWatching()

    // Forget the user if their login has ended. If their identity was only replaced, they are still
    // logged in, and other tabs may already have connected again and stored them as the last user.
    const isSignedOut = error?.code === 'signed-out' && error.reason !== 'identity-replaced'
    if (isSignedOut || error?.code === 'not-allowed') {
      lastUser.forget(formatUser(session))
    }
  })

  session.ended.then((error) => client.close(error)).catch(failures.reporter('closing'))
}
