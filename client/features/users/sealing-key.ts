// Derives, signs and downloads sealing keys.
//
// Unlike the prekeys of ordinary mail, such a key is the same on all of the user's devices and
// never expires, so it gives no forward secrecy. Shared documents use it, and so does mail that is
// kept for a user's next login.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import * as t from '../../../protocol/core/base/formats/codec.ts'
import { fromBase64url, toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { identityError } from '../../../protocol/core/base/identity-errors.ts'
import { NO_BYTES } from '../../../protocol/core/base/units.ts'
import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import { isKeyOf } from '../../../protocol/core/identity/keys.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import { parsePeerId } from '../../../protocol/core/identity/peer-id-codec.ts'
import type { UserRecord } from '../../../protocol/features/users/directory.ts'
import {
  PUBLISHED_KEYS,
  SEALING_KEY_CONTEXT,
} from '../../../protocol/features/users/published-keys.ts'
import {
  type BaseWaypost,
  type EdgeAccess,
  type FeatureHost,
  getFeatureHost,
  getReplacement,
  type Identity,
} from '../../host/index.ts'
import { requestDirectory } from './requests.ts'

/** What an identity publishes: its signing key, its sealing key, and its signature over that. */
type KeyRecord = t.Infer<typeof PUBLISHED_KEYS>

export type UserKeys = UserRecord & KeyRecord

/** The label with which an identity derives the seed of its sealing key from its secret. */
export const SEALING_SEED_LABEL = 'sealing'

/**
 * Derives the seed for this client's identity. While a user replaces their identity, `other` can
 * name a former or future one instead.
 */
export function deriveSealingSeed(waypost: BaseWaypost, other?: Identity): Promise<Uint8Array> {
  // Each feature derives different secrets, so every caller must go through the same one.
  const host = getFeatureHost(waypost, 'users')
  const identity = other === undefined ? host.self : getReplacement(host).selfAs(other)

  return identity.secret(SEALING_SEED_LABEL)
}

export async function deriveSealingKeyPair({ waypost, suite }: FeatureHost, other?: Identity) {
  return suite.kem.keyPair(await deriveSealingSeed(waypost, other))
}

export async function encodeOwnKeyRecord(host: FeatureHost): Promise<string> {
  const { publicKey } = await deriveSealingKeyPair(host)
  return encodeKeyRecord(host.self.key, publicKey)
}

/** Signs the sealing key, and resolves to the record in base64url. */
export async function encodeKeyRecord(
  signer: Identity['key'],
  sealingKey: Uint8Array,
): Promise<string> {
  const signature = await signer.sign(SEALING_KEY_CONTEXT, sealingKey)
  const record = { signingKey: signer.publicKey, sealingKey, signature }

  return toBase64url(t.encode(PUBLISHED_KEYS, record))
}

/** Downloads the record of a user's current identity, and returns it together with the user. */
export async function fetchKeys(
  host: FeatureHost,
  edge: EdgeAccess,
  user: UserRecord,
): Promise<UserKeys> {
  const { id: peerId, userId } = user
  return { ...user, ...(await fetchIdentityKeys(host, edge, peerId, userId)) }
}

/** Downloads a record, and checks that this identity has signed it. `name` appears in errors. */
export async function fetchIdentityKeys(
  { suite }: FeatureHost,
  edge: EdgeAccess,
  peerId: PeerId,
  name: string = peerId,
): Promise<KeyRecord> {
  const answer = await requestDirectory<{ keys?: string }>(edge, `v1/users?keysOf=${peerId}`)
  if (answer.keys === undefined) {
    const message = `the user '${name}' has never connected to ${edge.url.origin}`
    throw identityError('user-unknown', message)
  }

  const record = t.tryDecode(PUBLISHED_KEYS, fromBase64url(answer.keys) ?? NO_BYTES)
  if (record === undefined || !(await isSignedBy(suite, peerId, record))) {
    const message = `the keys that the edge has for '${name}' are not signed by that user`
    throw new WaypostError('unverified', message, {
      hint: 'Tell the operator of the edge, whose user directory may have been tampered with.',
    })
  }

  return record
}

async function isSignedBy(
  suite: Suite,
  peerId: PeerId,
  { signingKey, sealingKey, signature }: KeyRecord,
): Promise<boolean> {
  const isUsersKey = await isKeyOf(suite.hash, parsePeerId(peerId), signingKey)
  return (
    isUsersKey && suite.signatures.verify(signingKey, SEALING_KEY_CONTEXT, sealingKey, signature)
  )
}
