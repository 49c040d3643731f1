// Creates tokens and identity secrets, in any runtime with WebCrypto. `waypost/server` exports both
// functions. They are outside that feature, because the core's tests and the command need them too.

import {
  type Access,
  accessProblem,
  DEFAULT_AUDIENCE,
  TOKEN_LENGTH_MAX,
  TOKEN_SECRET_LENGTH_MIN,
} from '../../../protocol/core/access/access.ts'
import type { DeclaredLogin } from '../../../protocol/core/base/declarations.ts'
import { IDENTITY_SECRET_PREFIX } from '../../../protocol/core/identity/secret-format.ts'

export type { Access }

const DEFAULT_LIFETIME_MS = 3_600_000

// protocol/core/base has the same helpers, but the package bundles them with `createClient()`
// (scripts/client-bundle.ts), which a server would then have to load.
const utf8 = (text: string) => new TextEncoder().encode(text)
const base64url = (bytes: Uint8Array) =>
  btoa(String.fromCharCode(...bytes))
    .replaceAll('+', '-')
    .replaceAll('/', '_')
    .replaceAll('=', '')

/**
 * Returns a JWT (HS256) for `createClient({ token })`, if you do not use `backend.authorize()`.
 * `secret` is the edge's TOKEN_SECRET, which must never reach a browser.
 *
 * @example
 * const token = await createToken(env.TOKEN_SECRET, { userId: user.id, rooms: ['team-*'] })
 */
export async function createToken(secret: string, access: Access & DeclaredLogin): Promise<string> {
  if (typeof secret !== 'string' || secret.length < TOKEN_SECRET_LENGTH_MIN) {
    throw new TypeError(
      `createToken: the secret must be the edge's TOKEN_SECRET, with at least ${TOKEN_SECRET_LENGTH_MIN} characters`,
    )
  }

  const problem = accessProblem(access)
  if (problem !== undefined) {
    throw new TypeError(`createToken: ${problem}`)
  }

  const { userId, expiresAt, loggedInAt, issuedAt = new Date(), ...rights } = access
  const expiresAtMs = expiresAt?.getTime() ?? Date.now() + DEFAULT_LIFETIME_MS

  // A JWT counts its times in seconds. `iat` and `loggedInAt` keep their fraction, because the edge
  // compares them with the exact time at which a device was removed or a login was ended.
  const header = { alg: 'HS256', typ: 'JWT' }
  const payload = {
    ...rights,
    sub: userId,
    exp: Math.floor(expiresAtMs / 1_000),
    iat: issuedAt.getTime() / 1_000,
    loggedInAt: loggedInAt && loggedInAt.getTime() / 1_000,
    aud: DEFAULT_AUDIENCE,
    jti: crypto.randomUUID(),
  }

  const signingInput = [header, payload]
    .map((part) => base64url(utf8(JSON.stringify(part))))
    .join('.')
  const token = `${signingInput}.${await hmac(secret, signingInput)}`
  if (token.length <= TOKEN_LENGTH_MAX) {
    return token
  }

  throw new RangeError(
    `createToken: the token exceeds ${TOKEN_LENGTH_MAX} characters; name rooms by a prefix, as in 'team-*'`,
  )
}

/**
 * Returns a user's secret for `createClient({ identity: { name, secret } })`. The result is the
 * same on every call, so there is nothing to store. Send it only to that user, with
 * `Cache-Control: no-store`.
 *
 * `serverSecret` is a random value that only your server knows. Whoever has it can derive every
 * user's keys, and changing it changes every user's identity. So do not use TOKEN_SECRET, which you
 * may have to rotate. Raise a user's `version`, which starts at 1, to replace a stolen identity.
 *
 * `network` is the one that the user connects to, which is 'default' unless you have chosen
 * another. The same user id gets other keys in each network.
 *
 * @example
 * const owner = { network: 'default', userId: user.id }
 * const secret = await createIdentitySecret(env.IDENTITY_SECRET, owner)
 */
export async function createIdentitySecret(
  serverSecret: string,
  {
    network,
    userId,
    version = 1,
  }: { readonly network: string; readonly userId: string; readonly version?: number | undefined },
): Promise<string> {
  if (typeof serverSecret !== 'string' || serverSecret.length < TOKEN_SECRET_LENGTH_MIN) {
    throw new TypeError(
      `createIdentitySecret: the server's secret must be set, and have at least ${TOKEN_SECRET_LENGTH_MIN} characters`,
    )
  }

  // With a space in the network, two users could get the same secret.
  if (typeof network !== 'string' || network === '' || network.includes(' ')) {
    throw new TypeError("createIdentitySecret: network must be a network's name, such as 'default'")
  }

  if (typeof userId !== 'string' || userId === '') {
    throw new TypeError('createIdentitySecret: userId must be a string that is not empty')
  }

  // UTF-8 turns all lone surrogates into one character, so two users could get the same secret.
  if (!userId.isWellFormed()) {
    throw new TypeError('createIdentitySecret: userId must not contain a lone surrogate')
  }

  if (!Number.isSafeInteger(version) || version < 1) {
    throw new TypeError('createIdentitySecret: version must be a positive integer')
  }

  const mac = await hmac(serverSecret, `waypost/1 identity secret ${version} ${network} ${userId}`)
  return IDENTITY_SECRET_PREFIX + mac
}

async function hmac(secret: string, text: string): Promise<string> {
  const algorithm = { name: 'HMAC', hash: 'SHA-256' }
  const key = await crypto.subtle.importKey('raw', utf8(secret), algorithm, false, ['sign'])
  const mac = await crypto.subtle.sign('HMAC', key, utf8(text))

  return base64url(new Uint8Array(mac))
}
