// Verifies the JWTs that an application's server issues: HS256 with TOKEN_SECRET, and ES256 or
// EdDSA with the keys at TOKEN_JWKS_URL. We cache those keys ourselves because jose's remote key
// set neither limits failed downloads nor survives an outage.

import { createLocalJWKSet, errors, type JWTVerifyGetKey, jwtVerify } from 'jose'
import {
  type Access,
  accessProblem,
  EXPIRED,
  TOKEN_AUDIENCE as OWN_AUDIENCE,
} from '../../../protocol/core/access/access.ts'
import { utf8 } from '../../../protocol/core/base/bytes.ts'
import { sleep } from '../../../protocol/core/base/promises.ts'
import { logFailure } from '../metrics/log.ts'
import { Unavailable } from '../refusal.ts'
import type { Settings } from '../settings/settings.ts'

export const TOKEN_REVOKED = 'the token was revoked'

/** How often the key set is refreshed, and therefore how long a removed key stays valid. */
const REFRESH_MS = 60_000
/** While downloads keep failing, cached keys stay usable up to this age. */
const AGE_MAX_MS = 3_600_000
/** Both the timeout of a download and the minimum interval between two downloads. */
const DOWNLOAD_MS = 5_000
const POLL_MS = 50

/** A cached copy of the key set at one URL. */
class PublicKeys {
  readonly url: string
  #keys: JWTVerifyGetKey | undefined
  #loadedAtMs = 0
  #downloadStartedAtMs = 0
  #downloadingUntilMs = 0

  constructor(url: string) {
    this.url = url
  }

  /**
   * Finds the key for a token. Rejects with `Unavailable` if the key is unknown but might appear in
   * a later download of the key set.
   */
  async find(...token: Parameters<JWTVerifyGetKey>) {
    const isStale = Date.now() - this.#loadedAtMs > REFRESH_MS
    const hasJustDownloaded = isStale && (await this.#download())

    try {
      return await this.#current(...token)
    } catch (error) {
      if (hasJustDownloaded) {
        throw error
      }

      // The token may be signed with a key that was added after our last download.
      if (await this.#download()) {
        return this.#current(...token)
      }

      throw unavailable()
    }
  }

  get #current(): JWTVerifyGetKey {
    if (this.#keys === undefined || Date.now() - this.#loadedAtMs > AGE_MAX_MS) {
      throw unavailable()
    }

    return this.#keys
  }

  /**
   * Returns true if new keys arrived. If a download has started recently, this waits for its
   * outcome instead of starting another.
   */
  async #download(): Promise<boolean> {
    const before = this.#keys
    if (Date.now() - this.#downloadStartedAtMs < DOWNLOAD_MS) {
      // We poll instead of sharing a promise, because in workerd a promise created by one request
      // may never resolve for another.
      while (Date.now() < this.#downloadingUntilMs) {
        await sleep(POLL_MS)
      }

      return this.#keys !== before
    }

    this.#downloadStartedAtMs = Date.now()
    this.#downloadingUntilMs = this.#downloadStartedAtMs + DOWNLOAD_MS

    try {
      const response = await fetch(this.url, {
        redirect: 'manual',
        signal: AbortSignal.timeout(DOWNLOAD_MS),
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

function unavailable(): Unavailable {
  return new Unavailable(
    'the key for this token could not be loaded; check TOKEN_JWKS_URL, or try again later',
    DOWNLOAD_MS,
  )
}

/** Shared by all requests of this isolate. */
let publicKeys: PublicKeys | undefined

/**
 * Resolves to the token's access, or to the reason for its refusal. Rejects with `Unavailable` if
 * the keys cannot be downloaded.
 */
export async function verifyToken(
  token: string | undefined,
  settings: Settings,
): Promise<Access | string> {
  if (token === undefined) {
    return 'this edge needs a token; pass the `token` option to connect()'
  }

  const { TOKEN_SECRET, TOKEN_JWKS_URL, TOKEN_AUDIENCE, TOKENS_REVOKED } = settings
  const algorithms = [
    ...(TOKEN_SECRET ? ['HS256'] : []),
    ...(TOKEN_JWKS_URL ? ['ES256', 'EdDSA', 'Ed25519'] : []),
  ]
  const findKey: JWTVerifyGetKey = (header, jws) =>
    header.alg === 'HS256' ? utf8(TOKEN_SECRET) : findPublicKey(TOKEN_JWKS_URL, header, jws)

  try {
    const { payload, protectedHeader } = await jwtVerify(token, findKey, {
      algorithms,
      requiredClaims: ['exp'],
    })
    const { sub: userId, jti, aud, claims, networks, rooms, documents, readOnly, rights } = payload

    // We check the audience, because the same key may also sign tokens for other purposes.
    // A token signed with TOKEN_SECRET may also have our default audience, or none.
    const hasDefaultAudience = (aud ?? OWN_AUDIENCE) === OWN_AUDIENCE
    const isOwn = protectedHeader.alg === 'HS256' && hasDefaultAudience
    const audiences = [aud].flat()
    if (!isOwn && !audiences.includes(TOKEN_AUDIENCE)) {
      return 'the token is for another audience; its `aud` must be the TOKEN_AUDIENCE of this edge'
    }

    if (TOKENS_REVOKED.has(userId) || TOKENS_REVOKED.has(jti)) {
      return TOKEN_REVOKED
    }

    const access = {
      userId,
      loggedInAt: toDate(payload.loggedInAt),
      claims,
      networks,
      rooms,
      documents,
      readOnly,
      rights,
      mayReplaceIdentity: payload.mayReplaceIdentity,
      expiresAt: new Date(Number(payload.exp) * 1_000),
      issuedAt: toDate(payload.iat),
    }

    const problem = accessProblem(access)
    return problem === undefined ? (access as Access) : `invalid token: ${problem}`
  } catch (error) {
    if (error instanceof Unavailable) {
      throw error
    }

    return describeFailure(error)
  }
}

function describeFailure(error: unknown): string {
  if (error instanceof errors.JWTExpired) {
    return EXPIRED.token
  }

  if (error instanceof errors.JWTClaimValidationFailed) {
    return `the token needs a valid \`${error.claim}\``
  }

  return 'invalid token; it must be a JWT, signed with TOKEN_SECRET or a key at TOKEN_JWKS_URL'
}

/** A JWT counts in seconds. Anything but a number gives an invalid date, which is refused. */
function toDate(seconds: unknown): Date | undefined {
  if (seconds === undefined) {
    return undefined
  }

  return new Date(typeof seconds === 'number' ? Math.round(seconds * 1_000) : Number.NaN)
}

function findPublicKey(url: string, ...token: Parameters<JWTVerifyGetKey>) {
  if (publicKeys?.url !== url) {
    publicKeys = new PublicKeys(url)
  }

  return publicKeys.find(...token)
}
