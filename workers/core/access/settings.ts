// The settings that close an edge to users without a token.

import { TOKEN_AUDIENCE, TOKEN_SECRET_LENGTH_MIN } from '../../../protocol/core/access/access.ts'
import { ACCESS_LEASE_MS } from '../../../protocol/core/access/lease.ts'
import { secret, text } from '../../../protocol/core/edge/settings/setting-types.ts'

export const ACCESS_SETTINGS = {
  TOKEN_JWKS_URL: text<string>(
    'address of the public keys for ES256 and EdDSA tokens. Closes the edge, as `TOKEN_SECRET` does',
    '',
    'must be an https: address',
    (given) => (given === '' || isTrustworthy(given) ? given : undefined),
  ),
  TOKEN_AUDIENCE: text<string>(
    'the `aud` that those tokens must have',
    TOKEN_AUDIENCE,
    'must be a name or an address, without spaces',
    (given) => (/^\S+$/.test(given) ? given : undefined),
  ),
  ACCESS_LEASE_MS,
  TOKEN_SECRET: secret(
    'closes the edge: only users with a token that your server signed with it can enter. Without it, the edge is open to everyone',
    (name, given) => {
      if (given === '' || given.length >= TOKEN_SECRET_LENGTH_MIN) return given
      throw new RangeError(`${name} must have at least ${TOKEN_SECRET_LENGTH_MIN} characters`)
    },
  ),
  TOKENS_REVOKED: secret(
    'user ids and token ids (`jti`) whose tokens are refused, with commas between',
    (_, given): ReadonlySet<unknown> =>
      new Set(
        given
          .split(',')
          .map((id) => id.trim())
          .filter(Boolean),
      ),
  ),
}

/** Keys that travel over plain http could be replaced, except on this machine. */
function isTrustworthy(address: string): boolean {
  const { protocol, hostname } = URL.parse(address) ?? {}
  return (
    protocol === 'https:' || (protocol === 'http:' && (hostname === 'localhost' || hostname === '127.0.0.1'))
  )
}
