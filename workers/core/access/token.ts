// Verifies the JWTs that an application's server issues: HS256 with TOKEN_SECRET, and ES256 or
// EdDSA with the keys at TOKEN_JWKS_URL.

import { errors, type JWTPayload, type JWTVerifyGetKey, jwtVerify } from 'jose'
import {
  type Access,
  accessProblem,
  DEFAULT_AUDIENCE,
  EXPIRED,
} from '../../../protocol/core/access/access.ts'
import { utf8 } from '../../../protocol/core/base/bytes.ts'
import { Unavailable } from '../errors.ts'
import { logFailure } from '../metrics/log.ts'
import type { Settings } from '../settings/settings.ts'
import { Denial } from './denial.ts'
import { findPublicKey } from './public-keys.ts'

export const TOKEN_REVOKED = 'the token was revoked'

/**
 * Resolves to the token's access, or to a denial. Rejects with `Unavailable` if the keys cannot be
 * downloaded.
 */
export async function verifyToken(
  token: string | undefined,
  settings: Settings,
): Promise<Access | Denial> {
  if (token === undefined) {
    return new Denial('this edge needs a token; pass the `token` option to createClient()')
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
    const { sub: userId, jti, aud } = payload

    // We check the audience, because the same key may also sign tokens for other purposes.
    // A token signed with TOKEN_SECRET may also have our default audience, or none.
    const hasDefaultAudience = (aud ?? DEFAULT_AUDIENCE) === DEFAULT_AUDIENCE
    const isExemptFromAudience = protectedHeader.alg === 'HS256' && hasDefaultAudience
    const audiences = [aud].flat()
    if (!isExemptFromAudience && !audiences.includes(TOKEN_AUDIENCE)) {
      return new Denial(
        'the token is for another audience; its `aud` must be the TOKEN_AUDIENCE of this edge',
      )
    }

    if ([userId, jti].some((id) => id !== undefined && TOKENS_REVOKED.has(id))) {
      return new Denial(TOKEN_REVOKED)
    }

    return toAccess(payload)
  } catch (error) {
    if (error instanceof Unavailable) {
      throw error
    }

    // A key that does not suit the token can cause other errors than jose's own. The token is still
    // refused, but the operator may need to know.
    if (!(error instanceof errors.JOSEError)) {
      logFailure('verifying a token')(error)
    }

    return new Denial(describeFailure(error))
  }
}

/** Returns the access that a verified token grants, or a denial if its claims are invalid. */
function toAccess(payload: JWTPayload): Access | Denial {
  const { sub: userId, claims, network, rooms, documents, readOnly, rights } = payload
  const access = {
    userId,
    loggedInAt: toDate(payload.loggedInAt),
    claims,
    network,
    rooms,
    documents,
    readOnly,
    rights,
    mayReplaceIdentity: payload.mayReplaceIdentity,
    expiresAt: new Date(Number(payload.exp) * 1_000),
    issuedAt: toDate(payload.iat),
  }

  const problem = accessProblem(access)
  return problem === undefined ? (access as Access) : new Denial(`invalid token: ${problem}`)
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
