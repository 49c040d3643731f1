// Implements `connect()` with the option `auth`. It asks the application's login handler who is
// logged in, and opens that user's *identity* (their keys) on this device. If the handler cannot be
// reached, it opens the identity of the device's last user.
//
// The handler is a route on the application's server. Its answer for a logged-in user is a *grant*:
// the user's id, a token for the edge, and the id of the user's identity if there is one yet. With
// the option `replace: { identity: true }`, the user gets a new identity.

import type { LoginGrant } from '../protocol/core/access/login.ts'
import { WaypostError } from '../protocol/core/base/errors.ts'
import type { ConnectOptions, IdentitySecret } from './core/api.ts'
import type { WaypostClient } from './core/client.ts'
import { signedOutError } from './core/edge/login-grants.ts'
import {
  type Auth,
  allowsOfflineStart,
  awaitAnswer,
  callLoginHandler,
  checkAuth,
} from './core/edge/login-handler.ts'
import {
  type FirstRequest,
  lastUserKey,
  pageStorage,
  sendFirstRequest,
} from './core/edge/login-request.ts'
import { LoginSession, requireSecret } from './core/edge/login-session.ts'
import { identitiesIn, markOutdated } from './core/identity/identity-manager.ts'
import { toIdentityName } from './core/identity/identity-name.ts'

/** Matches the result of `encodeURIComponent`, which turns a user id into an identity's name. */
const URI_COMPONENT = /^(?:[\w.!~*'()-]|%[0-9A-F]{2})+$/

/** `waypost/node` adds the folder in which identities are stored. */
type LoginOptions = ConnectOptions & { readonly directory?: string }

type OpenClient = (options: ConnectOptions, login: LoginSession) => Promise<WaypostClient>

/** `sentRequest` is the first request to the handler, if the caller has already sent it. */
export async function connectWithLogin(
  { onSignedOut = () => {}, ...options }: LoginOptions,
  sentRequest: FirstRequest | undefined,
  open: OpenClient,
): Promise<WaypostClient> {
  if (typeof onSignedOut !== 'function') {
    throw new TypeError('connect: onSignedOut must be a function')
  }

  const notifyIfSignedOut = (error: unknown) => {
    if (error instanceof WaypostError && error.code === 'signed-out') {
      onSignedOut(error)
    }
  }

  try {
    const client = await openAsUser(options, sentRequest, open)
    client.api.on('close', notifyIfSignedOut)
    return client
  } catch (error) {
    notifyIfSignedOut(error)
    throw error
  }
}

async function openAsUser(
  loginOptions: LoginOptions,
  sentRequest: FirstRequest | undefined,
  open: OpenClient,
): Promise<WaypostClient> {
  const { auth, secret, directory, ...options } = loginOptions as LoginOptions & { auth: Auth }
  const givenOptions = { auth, secret, ...options } as ConnectOptions
  checkLoginOptions(givenOptions)

  // Find out who is logged in.
  const lastUser = new LastUser(auth, directory)
  const request = sentRequest ?? sendFirstRequest(auth, givenOptions, await lastUser.get())
  const { userId, firstGrant } = await logIn(lastUser, request, options.signal)
  if (secret !== undefined && firstGrant !== undefined) {
    checkServerHasNoSecret(firstGrant)
  }

  const hasServerSecret = secret === undefined
  const session = new LoginSession({ auth, userId, hasServerSecret, grant: firstGrant })
  const name = await toIdentityName(userId)

  // A device that does not have the identity yet derives it from a secret. That comes from the
  // server, unless the page passes its own.
  const isReplacing = options.replace?.identity === true
  const replacement = isReplacing
    ? await session.beginReplacement({ wantsSecret: hasServerSecret })
    : undefined
  const identitySecret =
    secret === undefined
      ? (replacement?.secret ?? secretFromServer(session, firstGrant))
      : secretFromPage(session, secret, { isReplacing })

  // Derive the stored identity again if we are replacing it, or if the server knows another id. The
  // user may have replaced it on another device since this one was last here.
  if (isReplacing || firstGrant?.id !== undefined) {
    await markOutdated({ name, directory, unlessId: isReplacing ? undefined : firstGrant?.id })
  }

  // This client gets its tokens from `session`. Replacing the identity connects a second client
  // with the same options but without the session, and that one uses this function.
  const token = async () => {
    const grant = await session.request({ action: 'connect' })
    return grant.token
  }

  const identity = { name, secret: identitySecret, ...(directory !== undefined && { directory }) }
  const client = await open({ ...options, identity, token }, session).catch((error) => {
    const isConflict = error instanceof WaypostError && error.cause === 'identity-conflict'
    throw isConflict ? conflictError(session) : error
  })

  // If the server knows an identity for this user, we must have opened it, unless we replace it.
  const waypost = client.api
  const idAtServer = session.grant?.id ?? waypost.id
  if (!isReplacing && idAtServer !== waypost.id) {
    await waypost.close()
    throw conflictError(session)
  }

  // The handler has named the user, even if this device has not reached the edge yet.
  Object.assign(waypost, { userId })

  followLogin(client, session, lastUser)
  return client
}

function secretFromServer(session: LoginSession, grant: LoginGrant | undefined): IdentitySecret {
  return async () =>
    grant?.secret ?? requireSecret(await session.request({ action: 'connect', wantsSecret: true }))
}

function secretFromPage(
  session: LoginSession,
  secret: NonNullable<ConnectOptions['secret']>,
  { isReplacing }: { isReplacing: boolean },
): IdentitySecret {
  return async () => {
    const grant = session.grant ?? (await session.request({ action: 'connect' }))
    checkServerHasNoSecret(grant)
    return secret({ userId: session.userId, isNew: isReplacing || grant.id === undefined })
  }
}

/**
 * Called if the page passes its own `secret`, in which case the server must not issue secrets too.
 * Such a server can register a user before their first login, with keys that it derives from its
 * own secret. The page would derive different keys, which the edge would then refuse.
 */
function checkServerHasNoSecret({ issuesSecrets }: LoginGrant): void {
  if (issuesSecrets) {
    const problem = 'the page passes its own `secret`, but the server has an IDENTITY_SECRET'
    throw new WaypostError('identity-locked', problem, {
      reason: 'secret-failed',
      hint: 'Use only one of them: leave out `secret`, or remove IDENTITY_SECRET from your server.',
    })
  }
}

function conflictError({ hasServerSecret }: LoginSession): WaypostError {
  const advice = hasServerSecret
    ? "If your server's IDENTITY_SECRET has changed, put the former one back."
    : 'The secret is not the one that the user had before.'
  return new WaypostError('identity-conflict', 'this user already has another identity', {
    hint: `${advice} If that one is lost, connect with \`replace: { identity: true }\`.`,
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

function checkLoginOptions({ auth, secret, identity, token }: ConnectOptions): void {
  checkAuth(auth as Auth)

  if (identity !== undefined || token !== undefined) {
    throw new TypeError('connect: `auth` replaces `identity` and `token`, so leave those out')
  }

  if (secret !== undefined && typeof secret !== 'function') {
    throw new TypeError('connect: secret must be a function, which is called once per device')
  }
}

/** Waits for the handler's first answer. `firstGrant` is undefined after an offline start. */
async function logIn(
  lastUser: LastUser,
  { lastUserId, ...request }: FirstRequest,
  signal: AbortSignal | undefined,
): Promise<{ userId: string; firstGrant?: LoginGrant }> {
  try {
    const answer = await awaitAnswer(request)

    // Instead of a grant, the answer can be a word that means that nobody is logged in.
    const isSignedOut = typeof answer === 'string'
    if (isSignedOut || answer.userId !== lastUserId) {
      lastUser.forget(lastUserId)
    }

    if (isSignedOut) {
      throw signedOutError()
    }

    return { userId: answer.userId, firstGrant: answer }
  } catch (error) {
    if (signal?.aborted) {
      throw new WaypostError('aborted', 'connect was aborted', { cause: signal.reason })
    }

    if (!allowsOfflineStart(error) || lastUserId === undefined) {
      throw error
    }

    // The handler is unreachable, so we start offline as this device's last user.
    return { userId: lastUserId }
  }
}

/** Closes the client when its login ends, and keeps track of the device's last user. */
function followLogin(client: WaypostClient, session: LoginSession, lastUser: LastUser): void {
  const { failures } = client.parts
  lastUser.set(session.userId)

  // Another tab has seen a different login, so we check ours instead of waiting for the next token.
  const stopWatching = lastUser.watch(() => {
    session.tokens.refresh().catch(failures.reporter('checking the login'))
  })

  client.api.on('close', (error) => {
    stopWatching()

    // Forget the user if their login has ended. If their identity was only replaced, they are still
    // logged in, and other tabs may already have connected again and stored them as the last user.
    if (error?.code === 'signed-out' && error.reason !== 'identity-replaced') {
      lastUser.forget(session.userId)
    }
  })

  session.ended.then((error) => client.close(error)).catch(failures.reporter('closing'))
}

/**
 * Remembers who was last logged in on this device. Node and workers have no `localStorage`, so
 * there it is the user of the only stored identity.
 */
class LastUser {
  readonly #key: string
  readonly #directory: string | undefined
  readonly #storage = pageStorage()

  constructor(auth: Auth, directory: string | undefined) {
    this.#key = lastUserKey(auth)
    this.#directory = directory
  }

  async get(): Promise<string | undefined> {
    if (this.#storage !== undefined) {
      return this.#storage.getItem(this.#key) ?? undefined
    }

    const [only, ...others] = await identitiesIn(this.#directory).list()
    const isUserId = only !== undefined && URI_COMPONENT.test(only.name)
    return isUserId && others.length === 0 ? decodeURIComponent(only.name) : undefined
  }

  set(userId: string): void {
    this.#storage?.setItem(this.#key, userId)
  }

  /** Does nothing if another user has logged in since. */
  forget(userId: string | undefined): void {
    if (this.#storage?.getItem(this.#key) === userId) {
      this.#storage?.removeItem(this.#key)
    }
  }

  /** Calls `onChange` when another tab changes the user. Returns a function that stops watching. */
  watch(onChange: () => void): () => void {
    const listener = ({ key }: StorageEvent) => {
      if (key === this.#key) {
        onChange()
      }
    }

    globalThis.addEventListener?.('storage', listener)
    return () => globalThis.removeEventListener?.('storage', listener)
  }
}
