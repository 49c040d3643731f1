// `waypost/token`: creates tokens on an application's own server, in any runtime with WebCrypto.

import {
  type Access,
  accessProblem,
  TOKEN_AUDIENCE,
  TOKEN_LENGTH_MAX,
  TOKEN_SECRET_LENGTH_MIN,
} from '../protocol/core/access/access.ts'

export type { Access }

const LIFETIME_MS = 3_600_000

// These are defined here, because importing the client's helpers would make a server load the whole client.
const bytesOf = (text: string) => new TextEncoder().encode(text)
const base64url = (bytes: Uint8Array) =>
  btoa(String.fromCharCode(...bytes))
    .replaceAll('+', '-')
    .replaceAll('/', '_')
    .replaceAll('=', '')

/**
 * Returns a JWT (HS256) for `connect(edge, { token })`. `secret` is the edge's TOKEN_SECRET, which must never reach a browser.
 *
 * @example
 * const token = await createToken(env.TOKEN_SECRET, { userId: user.id, rooms: ['team-*'] })
 */
export async function createToken(secret: string, access: Access): Promise<string> {
  if (typeof secret !== 'string' || secret.length < TOKEN_SECRET_LENGTH_MIN)
    throw new TypeError(
      `createToken: the secret must be the edge's TOKEN_SECRET, with at least ${TOKEN_SECRET_LENGTH_MIN} characters`,
    )
  const problem = accessProblem(access)
  if (problem !== undefined) throw new TypeError(`createToken: ${problem}`)
  const { userId: sub, expiresAt, ...rest } = access
  const exp = Math.floor((expiresAt?.getTime() ?? Date.now() + LIFETIME_MS) / 1_000)
  const parts = [
    { alg: 'HS256', typ: 'JWT' },
    { ...rest, sub, exp, aud: TOKEN_AUDIENCE, jti: crypto.randomUUID() },
  ]
  const signed = parts.map((part) => base64url(bytesOf(JSON.stringify(part)))).join('.')
  const key = await crypto.subtle.importKey(
    'raw',
    bytesOf(secret),
    { name: 'HMAC', hash: 'SHA-256' },
    false,
    ['sign'],
  )
  const token = `${signed}.${base64url(new Uint8Array(await crypto.subtle.sign('HMAC', key, bytesOf(signed))))}`
  if (token.length <= TOKEN_LENGTH_MAX) return token
  throw new RangeError(
    `createToken: the token exceeds ${TOKEN_LENGTH_MAX} characters; name rooms by a prefix, as in 'team-*'`,
  )
}
