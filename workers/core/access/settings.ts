// The settings that restrict an edge to users who have a token.

import { DEFAULT_AUDIENCE, TOKEN_SECRET_LENGTH_MIN } from '../../../protocol/core/access/access.ts'
import { ACCESS_LEASE_MS as accessLeaseSetting } from '../../../protocol/core/access/lease.ts'
import { secret, text } from '../../../protocol/core/edge/settings/setting-types.ts'

export const ACCESS_SETTINGS = {
  TOKEN_JWKS_URL: text<string>(
    'URL of the public keys for ES256 and EdDSA tokens. Like `TOKEN_SECRET`, setting it makes the edge require tokens',
    {
      default: '',
      requirement: 'must be an https: address',
      parse: (raw) => (raw === '' || isTrustworthy(raw) ? raw : undefined),
    },
  ),
  TOKEN_AUDIENCE: text<string>(
    'The `aud` claim that tokens verified with `TOKEN_JWKS_URL` must have',
    {
      default: DEFAULT_AUDIENCE,
      requirement: 'must be a name or an address, without spaces',
      parse: (raw) => (/^\S+$/.test(raw) ? raw : undefined),
    },
  ),
  ACCESS_LEASE_MS: accessLeaseSetting,
  TOKEN_SECRET: secret(
    'Key with which your server signs access tokens. Setting it closes the edge to users without a token',
    requireStrongSecret,
  ),
  // As a secret, this list stays out of wrangler.toml, and `wrangler secret put` can change it.
  TOKENS_REVOKED: secret(
    'Revoked user ids and token ids (`jti`), separated by commas',
    (_name, raw) => parseIds(raw),
  ),
}

/** Throws its own error, because the usual message for an invalid setting quotes the value. */
function requireStrongSecret(name: string, raw: string): string {
  if (raw !== '' && raw.length < TOKEN_SECRET_LENGTH_MIN) {
    throw new RangeError(`${name} must have at least ${TOKEN_SECRET_LENGTH_MIN} characters`)
  }

  return raw
}

function parseIds(raw: string): ReadonlySet<string> {
  const ids = raw.split(',').map((id) => id.trim())
  return new Set(ids.filter((id) => id !== ''))
}

/**
 * Keys fetched over plain HTTP could be replaced in transit, so plain HTTP is allowed only for
 * localhost.
 */
function isTrustworthy(address: string): boolean {
  const { protocol, hostname } = URL.parse(address) ?? {}
  const isLocal = hostname === 'localhost' || hostname === '127.0.0.1'

  return protocol === 'https:' || (protocol === 'http:' && isLocal)
}
