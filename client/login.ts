// `connect()` with the option `auth`. It asks the application's login handler who is logged in, and
// opens that user's identity. Without an answer, it opens the identity of the last user.

import type { LoginGrant, LoginRequest } from '../protocol/core/access/login.ts'
import { utf8 } from '../protocol/core/base/bytes.ts'
import { toBase64url } from '../protocol/core/base/encoding.ts'
import { WaypostError } from '../protocol/core/base/errors.ts'
import { IDENTITY_NAME_LENGTH_MAX } from '../protocol/core/identity/storage/limits.ts'
import type { ConnectOptions, IdentitySecret, Waypost } from './core/api.ts'
import { clientOf } from './core/client.ts'
import { type Auth, askHandler, checkAuth } from './core/edge/login-handler.ts'
import { LoginSession, secretIn, signedOutError } from './core/edge/login-session.ts'
import { openSuite } from './core/identity/identity.ts'
import { identitiesIn, markOutdated } from './core/identity/identity-manager.ts'

/** How long a device waits for the handler before it starts offline, as its last user. */
const OFFLINE_AFTER_MS = 5_000

type Edges = string | readonly string[]

/** `waypost/node` adds the folder in which identities are stored. */
type LoginOptions = ConnectOptions & { readonly directory?: string }

export async function connectWithLogin(
  edge: Edges,
  { auth, secret, directory, ...options }: LoginOptions,
  open: (edge: Edges, options: ConnectOptions, login: LoginSession) => Promise<Waypost>,
): Promise<Waypost> {
  checkLoginOptions({ auth, secret, ...options } as ConnectOptions)
  const lastUser = new LastUser(auth as Auth, directory)

  const isReplacing = options.replace?.identity === true
  const { session, firstGrant } = await logIn(auth as Auth, lastUser, {
    usesServerSecret: secret === undefined && !isReplacing,
    signal: options.signal,
  })
  if (secret !== undefined && firstGrant !== undefined) {
    checkOwnSecret(firstGrant)
  }
  session.hasServerSecret = secret === undefined
  const { userId } = session
  const name = await identityNameOf(userId)

  let identitySecret: IdentitySecret = async () =>
    firstGrant?.secret ?? secretIn(await session.request({ action: 'connect', wantsSecret: true }))
  if (isReplacing) {
    identitySecret = (await session.beginReplacement({ wantsSecret: secret === undefined })).secret
  }
  if (secret !== undefined) {
    identitySecret = async () => {
      const grant = session.grant ?? (await session.request({ action: 'connect' }))
      checkOwnSecret(grant)
      return secret({ userId, isNew: isReplacing || grant.id === undefined })
    }
  }

  // The user may have replaced the identity on another device since this one was last here.
  if (isReplacing || firstGrant?.id !== undefined) {
    await markOutdated({ name, directory, unlessId: isReplacing ? undefined : firstGrant?.id })
  }

  // `token` is for the second client that a replacement connects.
  const identity = { name, secret: identitySecret, ...(directory !== undefined && { directory }) }
  const token = async () => (await session.request({ action: 'connect' })).token
  const waypost = await open(edge, { ...options, identity, token }, session).catch((error) => {
    const isConflict = error instanceof WaypostError && error.cause === 'identity-conflict'
    throw isConflict ? conflictError(session) : error
  })

  const currentId = isReplacing ? waypost.id : (session.grant?.id ?? waypost.id)
  if (currentId !== waypost.id) {
    await waypost.close()
    throw conflictError(session)
  }

  followLogin(waypost, session, lastUser)
  return waypost
}

/** The server would enrol users before their first login with keys that their pages never get. */
function checkOwnSecret({ issuesSecrets }: LoginGrant): void {
  if (issuesSecrets) {
    const problem = 'the page passes its own `secret`, but the server has an IDENTITY_SECRET'
    throw new WaypostError('secret-failed', problem, {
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

function checkLoginOptions({ auth, secret, identity, token }: ConnectOptions): void {
  checkAuth(auth as Auth)

  if (identity !== undefined || token !== undefined) {
    throw new TypeError('connect: `auth` replaces `identity` and `token`, so leave those out')
  }

  if (secret !== undefined && typeof secret !== 'function') {
    throw new TypeError('connect: secret must be a function, which is called once per device')
  }
}

/** `firstGrant` is undefined after an offline start. */
async function logIn(
  auth: Auth,
  lastUser: LastUser,
  { usesServerSecret, signal }: { usesServerSecret: boolean; signal: AbortSignal | undefined },
): Promise<{ session: LoginSession; firstGrant?: LoginGrant }> {
  const lastUserId = await lastUser.get()

  // A device without a last user will probably need the secret, and saves a request by asking now.
  const wantsSecret = usesServerSecret && lastUserId === undefined
  const request: LoginRequest = { action: 'connect', wantsSecret }
  const patience = lastUserId === undefined ? undefined : AbortSignal.timeout(OFFLINE_AFTER_MS)
  const cancel = AbortSignal.any([signal, patience].filter((each) => each !== undefined))

  try {
    const answer = await askHandler(auth, request, cancel)
    if (typeof answer === 'string' || answer.userId !== lastUserId) {
      lastUser.forget(lastUserId)
    }

    if (typeof answer === 'string') {
      throw signedOutError()
    }
    return { session: new LoginSession(auth, answer.userId, answer), firstGrant: answer }
  } catch (error) {
    if (signal?.aborted) {
      throw new WaypostError('aborted', 'connect was aborted', { cause: signal.reason })
    }

    const isRefusal = error instanceof WaypostError && error.code !== 'edge-unreachable'
    if (isRefusal || lastUserId === undefined) {
      throw error
    }
    return { session: new LoginSession(auth, lastUserId) }
  }
}

/** Closes the client when its login ends, and keeps track of the device's last user. */
function followLogin(waypost: Waypost, session: LoginSession, lastUser: LastUser): void {
  const client = clientOf(waypost)
  const { failures } = client.parts
  lastUser.set(session.userId)

  // Another tab has seen a different login, so we check ours instead of waiting for the next token.
  const stopWatching = lastUser.watch(() => {
    session.fresh().catch(failures.reporter('checking the login'))
  })

  waypost.on('close', (error) => {
    stopWatching()

    // After a replacement, the device's other tabs may have connected again already.
    const isReplaced =
      error?.cause instanceof WaypostError && error.cause.code === 'identity-replaced'
    if (error?.code === 'signed-out' && !isReplaced) {
      lastUser.forget(session.userId)
    }
  })

  session.ended.then((error) => client.close(error)).catch(failures.reporter('closing'))
}

/** An identity's name must be short and printable, whereas a user id can be any string. */
async function identityNameOf(userId: string): Promise<string> {
  const name = userId.isWellFormed() ? encodeURIComponent(userId) : undefined
  if (name !== undefined && name.length <= IDENTITY_NAME_LENGTH_MAX) {
    return name
  }

  const { hash } = await openSuite()
  return `#${toBase64url(await hash.sha256(utf8(JSON.stringify(userId))))}`
}

/**
 * Remembers who was last logged in on this device. Node and workers have no `localStorage`, so
 * there it is the user of the only stored identity.
 */
class LastUser {
  readonly #key: string
  readonly #directory: string | undefined
  readonly #storage = typeof document === 'undefined' ? undefined : globalThis.localStorage

  constructor(auth: Auth, directory: string | undefined) {
    this.#key = `waypost user ${typeof auth === 'string' ? auth : ''}`
    this.#directory = directory
  }

  async get(): Promise<string | undefined> {
    if (this.#storage !== undefined) {
      return this.#storage.getItem(this.#key) ?? undefined
    }

    const [only, ...others] = await identitiesIn(this.#directory).list()
    const isUserId = only !== undefined && /^(?:[\w.!~*'()-]|%[0-9A-F]{2})+$/.test(only.name)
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

  /** Calls `changed` when another tab changes the user. Returns a function that stops watching. */
  watch(changed: () => void): () => void {
    const listener = ({ key }: StorageEvent) => key === this.#key && changed()
    globalThis.addEventListener?.('storage', listener)
    return () => globalThis.removeEventListener?.('storage', listener)
  }
}
