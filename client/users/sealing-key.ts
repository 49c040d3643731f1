// Derives, signs and downloads *sealing keys*. A sealing key is a public encryption key that each
// user's identity publishes in the edge's user directory, so that others can encrypt for it while
// it is offline.
//
// Unlike the prekeys of ordinary mail, this key is the same on all of the user's devices and never
// expires, so it gives no forward secrecy. Shared documents use it, and so does mail that is kept
// for a user's next login.

import * as t from '../../protocol/core/base/codec.ts'
import { fromBase64url, toBase64url } from '../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { identityError } from '../../protocol/core/base/identity-errors.ts'
import { NO_BYTES } from '../../protocol/core/base/units.ts'
import { isKeyOf } from '../../protocol/core/identity/keys.ts'
import { parsePeerId } from '../../protocol/core/identity/peer-id-codec.ts'
import { PUBLISHED_KEYS, SEALING_KEY_CONTEXT } from '../../protocol/users/published-keys.ts'
import { type UserRecord } from '../../protocol/users/directory.ts'
import { type EdgeAccess, type FeatureHost, getFeatureHost } from '../core/index.ts'
import { getReplacement, type Identity } from '../core/internals.ts'
import { request } from './requests.ts'

export type UserKeys = UserRecord & t.Infer<typeof PUBLISHED_KEYS>

/** The label with which an identity derives the seed of its sealing key from its secret. */
export const SEALING_SEED_USE = 'sealing'

export function deriveSealingSeed({ waypost }: FeatureHost, identity?: Identity) {
  const host = getFeatureHost(waypost, 'users')
  const self = identity ? getReplacement(host).selfAs(identity) : host.self

  return self.secret(SEALING_SEED_USE)
}

export async function deriveUserSealingKeys(host: FeatureHost, identity?: Identity) {
  return host.suite.kem.keyPair(await deriveSealingSeed(host, identity))
}

/** Resolves to what the client's identity publishes, in base64url. */
export async function publishedKeys(host: FeatureHost): Promise<string> {
  const { publicKey } = await deriveUserSealingKeys(host)
  return signSealingKey(host.self.key, publicKey)
}

export async function signSealingKey(
  key: Identity['key'],
  sealingKey: Uint8Array,
): Promise<string> {
  const signature = await key.sign(SEALING_KEY_CONTEXT, sealingKey)
  return toBase64url(t.encode(PUBLISHED_KEYS, { signingKey: key.publicKey, sealingKey, signature }))
}

/** Downloads a user's keys, and checks that the user's identity has signed them. */
export async function fetchKeys(
  { suite }: FeatureHost,
  edge: EdgeAccess,
  user: UserRecord,
): Promise<UserKeys> {
  const answer = await request<{ keys?: string }>(edge, `v1/users?keysOf=${user.id}`)
  if (answer.keys === undefined) {
    throw identityError(
      'user-unknown',
      `the user '${user.userId}' has never connected to ${edge.url.origin}`,
    )
  }

  const keys = t.tryDecode(PUBLISHED_KEYS, fromBase64url(answer.keys) ?? NO_BYTES)
  if (keys === undefined || !(await areSignedBy(suite, user, keys))) {
    const message = `the keys that the edge has for '${user.userId}' are not signed by that user`
    throw new WaypostError('unverified', message)
  }

  return { ...user, ...keys }
}

async function areSignedBy(
  suite: FeatureHost['suite'],
  user: UserRecord,
  { signingKey, sealingKey, signature }: t.Infer<typeof PUBLISHED_KEYS>,
): Promise<boolean> {
  const isUsersKey = await isKeyOf(suite.hash, parsePeerId(user.id), signingKey)
  return (
    isUsersKey && suite.signatures.verify(signingKey, SEALING_KEY_CONTEXT, sealingKey, signature)
  )
}
