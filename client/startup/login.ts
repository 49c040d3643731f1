// Implements `createClient()` with the option `auth`. It asks the application's login handler who
// is logged in, and opens that user's identity on this device. If the handler cannot be reached, it
// opens the identity of the device's last user. It then keeps the client in step with the login.

import { DOCUMENT_SCOPE, matches, RIGHTS } from '../../protocol/core/access/access.ts'
import type { LoginGrant } from '../../protocol/core/access/login.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { utf8 } from '../../protocol/core/base/formats/bytes.ts'
import type { ClientOptions, IdentitySecret } from '../core/api.ts'
import { keepTrying } from '../core/base/keep-trying.ts'
import { loadCode } from '../core/base/lazy-code.ts'
import { identitiesIn } from '../core/identity/identities.ts'
import { markOutdated } from '../core/identity/identity-manager.ts'
import type { Storage } from '../core/identity/storage.ts'
import {
  formatUser,
  fromIdentityName,
  type NetworkUser,
  parseUser,
  toIdentityName,
} from '../core/login/identity-name.ts'
import { allowsOfflineStart, awaitAnswer, checkAuth } from '../core/login/login-handler.ts'
import {
  type Auth,
  type FirstRequest,
  lastUserKey,
  pageStorage,
  sendFirstRequest,
} from '../core/login/login-request.ts'
import { LoginSession, requireSecret, signedOutError } from '../core/login/login-session.ts'
import { findToken } from '../core/login/login-tokens.ts'
import type { Client } from '../runtime/client.ts'

interface LoginOptions extends ClientOptions {
  /** The folder in which identities are stored. `waypost/node` sets it. */
  readonly directory?: string
}

/**
 * Opens the client once the user is known. Its options have `network`, `identity` and `token`, but
 * no `auth`.
 */
type OpenClient = (options: ClientOptions, login: LoginSession) => Promise<Client>

/** `loginRequest` is the first request to the handler, if the caller has already sent it. */
export async function startWithLogin(
  loginOptions: LoginOptions,
  { loginRequest, listOpenRooms }: Pick<Client, 'loginRequest' | 'listOpenRooms'>,
  open: OpenClient,
): Promise<Client> {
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
  const request =
    loginRequest ?? sendFirstRequest(auth, loginOptions, await lastUser.get(), listOpenRooms)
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
  const token = (room?: string, document?: string) =>
    requestToken(session, document === undefined ? room : DOCUMENT_SCOPE + document)
  const client = await open({ ...clientOptions, network, identity, token }, session).catch(
    (error) => {
      const isConflict = error instanceof WaypostError && error.cause === 'identity-conflict'
      throw isConflict ? conflictError(session) : error
    },
  )

  if (!isReplacing && serverKnowsOtherIdentity(session, client.attachedApi.id)) {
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
async function requestToken(session: LoginSession, scope: string | undefined): Promise<string> {
  const grant = await session.request({ action: 'connect', scopes: scope ? [scope] : [] })
  return findToken(grant, scope) ?? grant.token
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
function followLogin(client: Client, session: LoginSession, lastUser: LastUser): void {
  const { failures } = client.parts
  lastUser.set(formatUser(session), failures.reporter('remembering the user'))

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

// ---- the secret ---------------------------------------------------------------------------------
//
// A device that does not have the user's identity yet derives it from a secret. The server issues
// that in a grant, unless the page passes a function for it in the option `secret`.

interface SecretChoice {
  readonly firstGrant: LoginGrant | undefined
  /** The option `secret` of `createClient()`. */
  readonly pageSecret: ClientOptions['secret']
  readonly isReplacing: boolean
}

/**
 * Returns the function that supplies the identity's secret, from the page or from the server. If
 * the identity is being replaced, this first begins the replacement on the server.
 */
async function chooseSecret(
  session: LoginSession,
  { firstGrant, pageSecret, isReplacing }: SecretChoice,
): Promise<IdentitySecret> {
  const replacement = isReplacing
    ? await session.beginReplacement({ wantsSecret: pageSecret === undefined })
    : undefined

  if (pageSecret !== undefined) {
    return secretFromPage(session, pageSecret, { isReplacing })
  }

  return replacement?.getSecret ?? secretFromServer(session, firstGrant)
}

function secretFromServer(session: LoginSession, grant: LoginGrant | undefined): IdentitySecret {
  return async () =>
    grant?.secret ?? requireSecret(await session.request({ action: 'connect', wantsSecret: true }))
}

function secretFromPage(
  session: LoginSession,
  secret: NonNullable<ClientOptions['secret']>,
  { isReplacing }: { isReplacing: boolean },
): IdentitySecret {
  return async () => {
    // After an offline start, `startWithLogin` had no grant to check, so we check here too.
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

// ---- the `access` event -------------------------------------------------------------------------
//
// It is emitted when the login handler grants something that the user was missing. The client asks
// for a new grant when `backend.revoke()` reaches one of its sockets. A user who has been refused
// may have no socket left, so the client then keeps one in a waiting room.

function followAccess(client: Client, session: LoginSession): void {
  const { edges, failures } = client.parts
  let previousGrant = session.grant
  /** Our latest stay in the waiting room, which is aborted once it is over. */
  let stay: AbortController | undefined

  function enterOrLeaveWaitingRoom(): void {
    // The edge admits nobody to a room without this right, not even to a waiting room.
    const mayJoin = matches(session.grant?.rights, 'join')

    if (!session.tokens.hasRefusals || !mayJoin) {
      stay?.abort()
    } else if (stay === undefined || stay.signal.aborted) {
      stay = new AbortController()
      stayInWaitingRoom(client, stay).catch(failures.reporter('waiting for access'))
    }
  }

  session.tokens.onRefusal = enterOrLeaveWaitingRoom
  enterOrLeaveWaitingRoom() // A request may have been refused already.
  edges.events.add('accessInDoubt', () => session.tokens.recheckRefusals())

  session.addGrantListener((grant) => {
    // Only what was refused counts. Each retry fetches a grant, so if any new name counted, a
    // handler whose lists keep changing would make the application retry without end.
    const isReadmitted = session.tokens.dropRefusalsAllowedBy(grant)
    const hasNewRight = previousGrant !== undefined && addsRight(grant, previousGrant)
    previousGrant = grant

    enterOrLeaveWaitingRoom()

    if (isReadmitted || hasNewRight) {
      edges.forgetDenials()
      client.listeners.emit('access')
    }
  })
}

async function stayInWaitingRoom(client: Client, stay: AbortController): Promise<void> {
  const isWanted = () => !stay.signal.aborted && !client.isClosed
  const { enterWaitingRoom } = await loadCode(() => import('../host/waiting-room.ts'), {
    retryWhile: isWanted,
  })

  if (isWanted()) {
    const room = enterWaitingRoom(client.api, { onClosed: () => stay.abort() })
    stay.signal.addEventListener('abort', () => room.leave())
  }
}

function addsRight(grant: LoginGrant, previous: LoginGrant): boolean {
  return RIGHTS.some((right) => matches(grant.rights, right) && !matches(previous.rights, right))
}

// ---- `waypost.claims` ---------------------------------------------------------------------------
//
// The claims come with each grant. We store the latest ones with the user's identity, so that an
// offline start has them too, and signing out deletes them.
//
// Applications rely on the claims that their handler gives, so there is no offline start without
// them. If the handler gave none, we store `null`.

type Claims = LoginGrant['claims']

const CLAIMS_KEY = 'login/claims'

/** Resolves once `waypost.claims` is set. Only an offline start waits for anything. */
async function followClaims(client: Client, session: LoginSession): Promise<void> {
  const { api, parts } = client
  const storage = parts.storage as Storage // A user's identity is always persistent.
  const reportFailure = parts.failures.reporter("keeping the user's claims")

  let claims: Claims
  Object.defineProperty(api, 'claims', { get: () => claims, enumerable: true })

  // We write without first reading what is stored, so that a client that closes at once has saved.
  const save = () => {
    const record = utf8(JSON.stringify(claims ?? null))
    storage.commit(new Map([[CLAIMS_KEY, record]])).catch(reportFailure)
  }

  if (session.grant === undefined) {
    const stored = await readClaims(storage)
    if (stored === undefined && session.grant === undefined) {
      const askHandler = () => session.request({ action: 'connect' })
      await keepTrying(askHandler, api.signal, (error) => client.shared.setFailure(error))
    }

    claims = stored ?? undefined
  }

  // A grant may also have arrived while we were reading.
  if (session.grant !== undefined) {
    claims = session.grant.claims
    save()
  }

  session.addGrantListener((grant) => {
    const hasChanged = JSON.stringify(grant.claims) !== JSON.stringify(claims)
    if (hasChanged) {
      claims = grant.claims
      save()
      client.listeners.emit('status', api.status())
    }
  })
}

/** Resolves to null if the handler gave no claims, and to undefined if nothing is stored. */
async function readClaims(storage: Storage): Promise<Claims | null> {
  const stored = await storage.get(CLAIMS_KEY)
  return stored && JSON.parse(new TextDecoder().decode(stored))
}

// ---- the device's last user ---------------------------------------------------------------------
//
// We remember who was last logged in on this device, so that a client can start as that user while
// the application's server is unreachable.

/**
 * Users are in the form of `formatUser` here. A page keeps the last one in `localStorage`. Node and
 * workers have none, so there the last user is the owner of the only stored identity.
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
    const user = only && others.length === 0 ? fromIdentityName(only.name) : undefined
    return user && formatUser(user)
  }

  /** If the storage is full, the device has no last user, and so cannot start offline. */
  set(user: string, onFailure: (error: unknown) => void): void {
    try {
      this.#storage?.setItem(this.#key, user)
    } catch (error) {
      this.#storage?.removeItem(this.#key)
      onFailure(error)
    }
  }

  /** Does nothing if another user has logged in since. */
  forget(user: string | undefined): void {
    if (this.#storage?.getItem(this.#key) === user) {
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
