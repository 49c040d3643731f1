// The keys of a peer's identity. The peer id is a hash of its kind and of both its public keys
// (crypto/identity-keys.ts).

import { equalBytes } from '../base/formats/bytes.ts'
import { PEER_ID_LABEL, SESSION_LABEL, SESSION_SECRET_LABEL } from '../crypto/contexts.ts'
import { toIdPreimage } from '../crypto/identity-keys.ts'
import {
  checkSize,
  type Hash,
  type IdentityKey,
  type IdentityKind,
  SIZES,
  type Suite,
} from '../crypto/suite.ts'
import { SESSION_BYTES } from '../wire/join-request.ts'

export async function derivePeerId(hash: Hash, publicKey: Uint8Array): Promise<Uint8Array> {
  checkSize(publicKey, SIZES.signaturePublicKey)
  return peerIdOfPreimage(hash, await toIdPreimage(hash, publicKey))
}

export function peerIdOfPreimage(hash: Hash, preimage: Uint8Array): Promise<Uint8Array> {
  return hash.sha256(PEER_ID_LABEL, preimage)
}

/**
 * Returns true if the key belongs to the id. Check this before trusting any signature made with the
 * key.
 */
export async function isKeyOf(hash: Hash, id: Uint8Array, publicKey: Uint8Array): Promise<boolean> {
  if (publicKey.length !== SIZES.signaturePublicKey) {
    return false
  }

  return equalBytes(await derivePeerId(hash, publicKey), id)
}

/**
 * Derives an endpoint's session id from its peer id and its *session secret*, which consists of 16
 * random bytes and the endpoint's public connection key (credentials.ts). All members of a room see
 * the id, but only the endpoint and the edge know the random bytes, so nobody else can resume the
 * session. No other peer, and no other connection key, can have the same id.
 */
export async function deriveSessionId(
  hash: Hash,
  peer: Uint8Array,
  secret: Uint8Array,
): Promise<Uint8Array> {
  const secretHash = await hashSessionSecret(hash, secret)
  return sessionIdOf(hash, peer, secretHash, secret.subarray(SESSION_BYTES))
}

/** What an endpoint shows other peers in place of its secret's random bytes. */
export async function hashSessionSecret(hash: Hash, secret: Uint8Array): Promise<Uint8Array> {
  const digest = await hash.sha256(SESSION_SECRET_LABEL, secret.subarray(0, SESSION_BYTES))
  return digest.slice(0, SESSION_BYTES)
}

export async function sessionIdOf(
  hash: Hash,
  peer: Uint8Array,
  secretHash: Uint8Array,
  connectionKey: Uint8Array,
): Promise<Uint8Array> {
  const digest = await hash.sha256(SESSION_LABEL, peer, secretHash, connectionKey)
  return digest.slice(0, SESSION_BYTES)
}

/** An identity's signing key, and the peer id that belongs to it. */
export interface Signer {
  readonly key: IdentityKey
  /** The 32 bytes of the PeerId. */
  readonly id: Uint8Array
}

export async function identityFromSeed(
  suite: Pick<Suite, 'hash' | 'signatures'>,
  seed: Uint8Array,
  kind?: IdentityKind,
): Promise<Signer> {
  const key = await suite.signatures.signingKey(seed, kind)
  return { key, id: await peerIdOfPreimage(suite.hash, key.preimage) }
}
