// Downloads and caches the public keys at TOKEN_JWKS_URL, with which token.ts verifies tokens. We
// do not use jose's remote key set, because it neither limits failed downloads nor survives an
// outage.

import {
  type CompactJWSHeaderParameters,
  createLocalJWKSet,
  type FlattenedJWSInput,
  type JWTVerifyGetKey,
} from 'jose'
import { sleep } from '../../../protocol/core/base/promises.ts'
import { Unavailable } from '../errors.ts'
import { logFailure } from '../metrics/log.ts'

/** How often the key set is refreshed, and therefore how long a removed key stays valid. */
const REFRESH_MS = 60_000
/** While downloads keep failing, cached keys stay usable up to this age. */
const AGE_MAX_MS = 3_600_000
/** Both the timeout of a download and the minimum interval between two downloads. */
const DOWNLOAD_PERIOD_MS = 5_000
const POLL_MS = 50

/** Shared by all requests of this isolate. */
let publicKeys: PublicKeys | undefined

/** Resolves to the key that verifies a token. See `PublicKeys.find`. */
export function findPublicKey(
  url: string,
  header: CompactJWSHeaderParameters,
  token: FlattenedJWSInput,
): ReturnType<JWTVerifyGetKey> {
  if (publicKeys?.url !== url) {
    publicKeys = new PublicKeys(url)
  }

  return publicKeys.find(header, token)
}

/** A cached copy of the key set at one URL. */
class PublicKeys {
  readonly url: string
  #keys: JWTVerifyGetKey | undefined
  #loadedAtMs = 0
  #downloadStartedAtMs = 0
  /** When the running download times out, or 0 if none is running. */
  #downloadingUntilMs = 0

  constructor(url: string) {
    this.url = url
  }

  /**
   * Finds the key for a token. Rejects with `Unavailable` if the key is unknown but might appear in
   * a later download of the key set.
   */
  async find(header: CompactJWSHeaderParameters, token: FlattenedJWSInput) {
    const isStale = Date.now() - this.#loadedAtMs > REFRESH_MS
    const hasJustDownloaded = isStale && (await this.#download())

    try {
      return await this.#findInCache(header, token)
    } catch (error) {
      if (hasJustDownloaded) {
        throw error
      }

      // The token may be signed with a key that was added after our last download.
      if (await this.#download()) {
        return this.#findInCache(header, token)
      }

      throw unavailableError()
    }
  }

  #findInCache(header: CompactJWSHeaderParameters, token: FlattenedJWSInput) {
    if (this.#keys === undefined || Date.now() - this.#loadedAtMs > AGE_MAX_MS) {
      throw unavailableError()
    }

    return this.#keys(header, token)
  }

  /**
   * Returns true if new keys arrived. If a download has started recently, this waits for its
   * outcome instead of starting another.
   */
  async #download(): Promise<boolean> {
    const previousKeys = this.#keys
    if (Date.now() - this.#downloadStartedAtMs < DOWNLOAD_PERIOD_MS) {
      // We poll instead of sharing a promise, because in workerd a promise created by one request
      // may never resolve for another.
      while (Date.now() < this.#downloadingUntilMs) {
        await sleep(POLL_MS)
      }

      return this.#keys !== previousKeys
    }

    this.#downloadStartedAtMs = Date.now()
    this.#downloadingUntilMs = this.#downloadStartedAtMs + DOWNLOAD_PERIOD_MS

    try {
      const response = await fetch(this.url, {
        redirect: 'manual',
        signal: AbortSignal.timeout(DOWNLOAD_PERIOD_MS),
      })
      if (!response.ok) {
        await response.body?.cancel()
        throw new Error(`the server answered with status ${response.status}`)
      }

      this.#keys = createLocalJWKSet(JSON.parse(await response.text()))
      this.#loadedAtMs = Date.now()
      return true
    } catch (error) {
      logFailure('downloading the keys at TOKEN_JWKS_URL')(error)
      return false
    } finally {
      this.#downloadingUntilMs = 0
    }
  }
}

function unavailableError(): Unavailable {
  return new Unavailable(
    'the key for this token could not be loaded; check TOKEN_JWKS_URL, or try again later',
    DOWNLOAD_PERIOD_MS,
  )
}
