// Downloads and caches the keys at TOKEN_JWKS_URL. Unlike jose's remote key set, it limits failed downloads and outlasts an outage.

import { createLocalJWKSet, type JWTVerifyGetKey } from 'jose'
import { Unavailable } from '../refusal.ts'

/** A removed key is accepted this much longer. */
const REFRESH_MS = 60_000
/** While downloads fail, the last keys are used up to this age. */
const AGE_MAX_MS = 3_600_000
/** An isolate starts at most one download in this time, and gives it up after this time. */
const DOWNLOAD_MS = 5_000

export class PublicKeys {
  readonly url: string
  #keys: JWTVerifyGetKey | undefined
  #loadedAtMs = 0
  #triedAtMs = 0
  #busyUntilMs = 0

  constructor(url: string) {
    this.url = url
  }

  /** Rejects with `Unavailable` if a later download may have the key. */
  async find(...token: Parameters<JWTVerifyGetKey>) {
    const isFresh = Date.now() - this.#loadedAtMs > REFRESH_MS && (await this.#download())
    try {
      return await this.#current(...token)
    } catch (error) {
      if (isFresh) throw error
      if (await this.#download()) return this.#current(...token)
      throw unavailable()
    }
  }

  get #current(): JWTVerifyGetKey {
    if (this.#keys === undefined || Date.now() - this.#loadedAtMs > AGE_MAX_MS) throw unavailable()
    return this.#keys
  }

  /** Returns true if new keys arrived. */
  async #download(): Promise<boolean> {
    const before = this.#keys
    if (Date.now() - this.#triedAtMs < DOWNLOAD_MS) {
      // Polls, because a promise of one request may never resolve for another.
      while (Date.now() < this.#busyUntilMs) await new Promise((resolve) => setTimeout(resolve, 50))
      return this.#keys !== before
    }
    this.#triedAtMs = Date.now()
    this.#busyUntilMs = this.#triedAtMs + DOWNLOAD_MS
    try {
      const response = await fetch(this.url, { redirect: 'manual', signal: AbortSignal.timeout(DOWNLOAD_MS) })
      this.#keys = createLocalJWKSet(JSON.parse(await response.text()))
      this.#loadedAtMs = Date.now()
      return true
    } catch {
      return false
    } finally {
      this.#busyUntilMs = 0
    }
  }
}

function unavailable(): Unavailable {
  return new Unavailable('TOKEN_JWKS_URL has not given the key of this token; try again later', DOWNLOAD_MS)
}
