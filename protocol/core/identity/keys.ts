// The keys of a peer's identity. The peer id is the hash of the public signing key.

import { equalBytes } from '../base/bytes.ts'
import { SESSION_LABEL } from '../crypto/contexts.ts'
import { checkSize, type Hash, SIZES, type SigningKey, type Suite } from '../crypto/suite.ts'
import { SESSION_BYTES } from '../wire/frame-registry.ts'

/**
 * The multicodec `mldsa-65-pub` (0x1211) as a varint. This prefix is hashed with the key, so that a
 * key of another signature scheme never gets the same id.
 */
const KEY_CODEC = Uint8Array.of(0x91, 0x24)

export async function peerIdOf(hash: Hash, publicKey: Uint8Array): Promise<Uint8Array> {
  checkSize(publicKey, SIZES.signaturePublicKey)
  return hash.sha256(KEY_CODEC, publicKey)
}

/**
 * Returns true if the key belongs to the id. Check this before trusting any signature made with the
 * key.
 */
export async function isKeyOf(hash: Hash, id: Uint8Array, publicKey: Uint8Array): Promise<boolean> {
  return (
    publicKey.length === SIZES.signaturePublicKey && equalBytes(await peerIdOf(hash, publicKey), id)
  )
}

/**
 * Derives an endpoint's session id from its peer id and a secret. All members of a room see the
 * session id, but only the endpoint that knows the secret can resume the session, and no other peer
 * can obtain the same id.
 */
export async function sessionOf(
  hash: Hash,
  peer: Uint8Array,
  secret: Uint8Array,
): Promise<Uint8Array> {
  checkSize(secret, SESSION_BYTES)
  return (await hash.sha256(SESSION_LABEL, peer, secret)).slice(0, SESSION_BYTES)
}

export interface Identity {
  readonly key: SigningKey
  /** The 32 bytes of the PeerId. */
  readonly id: Uint8Array
}

export async function identityFromSeed(
  suite: Pick<Suite, 'hash' | 'signatures'>,
  seed: Uint8Array,
): Promise<Identity> {
  const key = await suite.signatures.signingKey(seed)
  return { key, id: await peerIdOf(suite.hash, key.publicKey) }
}
