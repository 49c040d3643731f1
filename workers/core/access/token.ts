// Verifies the JWTs of an application's server: HS256 with TOKEN_SECRET, ES256 and EdDSA with the keys at TOKEN_JWKS_URL.

import { errors, type JWTVerifyGetKey, jwtVerify } from 'jose'
import {
  type Access,
  accessProblem,
  TOKEN_AUDIENCE as OWN_AUDIENCE,
} from '../../../protocol/core/access/access.ts'
import { utf8 } from '../../../protocol/core/base/bytes.ts'
import { Unavailable } from '../refusal.ts'
import type { Settings } from '../settings/settings.ts'
import { PublicKeys } from './public-keys.ts'

/** Shared by all requests of this isolate. */
let publicKeys: PublicKeys | undefined

/** Resolves to the token's access, or to the reason for its refusal. Rejects with `Unavailable` if the keys cannot be downloaded. */
export async function verifyToken(token: string | undefined, settings: Settings): Promise<Access | string> {
  if (token === undefined) return 'this edge needs a token; give connect() the option `token`'
  const { TOKEN_SECRET, TOKEN_JWKS_URL, TOKEN_AUDIENCE, TOKENS_REVOKED } = settings
  const algorithms = [
    ...(TOKEN_SECRET ? ['HS256'] : []),
    ...(TOKEN_JWKS_URL ? ['ES256', 'EdDSA', 'Ed25519'] : []),
  ]
  const keyOf: JWTVerifyGetKey = (header, jws) =>
    header.alg === 'HS256' ? utf8(TOKEN_SECRET) : publicKey(TOKEN_JWKS_URL, header, jws)
  try {
    const { payload, protectedHeader } = await jwtVerify(token, keyOf, {
      algorithms,
      requiredClaims: ['exp'],
    })
    const { sub: userId, jti, aud, claims, networks, rooms, readOnly, rights } = payload
    // The same key may sign tokens for other purposes.
    const isOwn = protectedHeader.alg === 'HS256' && (aud ?? OWN_AUDIENCE) === OWN_AUDIENCE
    if (!isOwn && ![aud].flat().includes(TOKEN_AUDIENCE))
      return "the token's `aud` must be the TOKEN_AUDIENCE of this edge"
    if (TOKENS_REVOKED.has(userId) || TOKENS_REVOKED.has(jti)) return 'the token was revoked'
    const access = {
      userId,
      claims,
      networks,
      rooms,
      readOnly,
      rights,
      expiresAt: new Date(Number(payload.exp) * 1_000),
    }
    const problem = accessProblem(access)
    return problem === undefined ? (access as Access) : `invalid token: ${problem}`
  } catch (error) {
    if (error instanceof Unavailable) throw error
    if (error instanceof errors.JWTExpired) return 'the token has expired'
    if (error instanceof errors.JWTClaimValidationFailed) return `the token needs a valid \`${error.claim}\``
    return 'invalid token; it must be a JWT, signed with TOKEN_SECRET or a key at TOKEN_JWKS_URL'
  }
}

function publicKey(url: string, ...token: Parameters<JWTVerifyGetKey>) {
  if (publicKeys?.url !== url) publicKeys = new PublicKeys(url)
  return publicKeys.find(...token)
}
