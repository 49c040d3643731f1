// Remembers who was last logged in on this device, so that a client can start as that user while
// the application's server is unreachable.

import { identitiesIn } from '../identity/identity-manager.ts'
import { formatUser, fromIdentityName } from '../identity/identity-name.ts'
import { type Auth, lastUserKey, pageStorage } from './login-request.ts'

/**
 * Users are in the form of `formatUser` here. A page keeps the last one in `localStorage`. Node and
 * workers have none, so there the last user is the owner of the only stored identity.
 */
export class LastUser {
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

  set(user: string): void {
    this.#storage?.setItem(this.#key, user)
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
