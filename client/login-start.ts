// Asks the application's login handler who is logged in. This is part of the first script, so that
// the request is under way while login.ts, which handles the answer, downloads.

import type { ConnectOptions } from './core/api.ts'
import { loadIdentities } from './core/client-parts.ts'
import { type Auth, askHandler, checkAuth, type LoginAnswer } from './core/edge/login-handler.ts'

/** How long a device waits for the handler before it starts offline, as its last user. */
const OFFLINE_AFTER_MS = 5_000

/** `waypost/node` adds the folder in which identities are stored. */
export type LoginOptions = ConnectOptions & { readonly directory?: string }

export interface LoginStart {
  readonly lastUser: LastUser
  readonly lastUserId: string | undefined
  readonly firstAnswer: Promise<LoginAnswer>
}

export async function startLogin(auth: Auth, options: LoginOptions): Promise<LoginStart> {
  const { secret, replace, signal, directory } = options
  const lastUser = new LastUser(auth, directory)
  const lastUserId = await lastUser.get()

  // A device without a last user will probably need the secret, and saves a request by asking now.
  const wantsSecret = lastUserId === undefined && secret === undefined && replace?.identity !== true
  const patience = lastUserId === undefined ? undefined : AbortSignal.timeout(OFFLINE_AFTER_MS)
  const cancel = AbortSignal.any([signal, patience].filter((each) => each !== undefined))

  const firstAnswer = askHandler(auth, { action: 'connect', wantsSecret }, cancel)
  firstAnswer.catch(() => {}) // login.ts awaits it, unless its download fails.
  return { lastUser, lastUserId, firstAnswer }
}

export function checkLoginOptions({ auth, secret, identity, token }: ConnectOptions): void {
  checkAuth(auth as Auth)

  if (identity !== undefined || token !== undefined) {
    throw new TypeError('connect: `auth` replaces `identity` and `token`, so leave those out')
  }

  if (secret !== undefined && typeof secret !== 'function') {
    throw new TypeError('connect: secret must be a function, which is called once per device')
  }
}

/**
 * Remembers who was last logged in on this device. Node and workers have no `localStorage`, so
 * there it is the user of the only stored identity.
 */
export class LastUser {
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

    const { identitiesIn } = await loadIdentities()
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
