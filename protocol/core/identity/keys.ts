// The keys of a peer's identity. The peer id is a hash of its kind and of both its public keys
// (crypto/identity-keys.ts).

import { concat, equalBytes } from '../base/bytes.ts'
import { CONNECTION_SEED_LABEL, PEER_ID_LABEL, SESSION_LABEL } from '../crypto/contexts.ts'
import type { Ed25519Key } from '../crypto/ed25519.ts'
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

/** The *preimage* holds the identity's kind, its Ed25519 key, and the hash of its ML-DSA key. */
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

export type SessionSuite = Pick<Suite, 'hash' | 'ed25519'>

/**
 * Derives an endpoint's session id from its peer id and a secret. All members of a room see the
 * session id, but only the endpoint that knows the secret can resume the session, and no other peer
 * can obtain the same id.
 */
export async function deriveSessionId(
  suite: SessionSuite,
  peer: Uint8Array,
  secret: Uint8Array,
): Promise<Uint8Array> {
  const { publicKey } = await deriveConnectionKey(suite, secret)
  return sessionIdOfKey(suite.hash, peer, publicKey)
}

/**
 * An endpoint shows its session secret only to the edge. To other peers, it proves that the session
 * is its own by signing with this *connection key* (session/handshake/connection-proof.ts).
 */
export function deriveConnectionKey(suite: SessionSuite, secret: Uint8Array): Promise<Ed25519Key> {
  // Ed25519 hashes its seed. The label goes first, because WebKitGTK refuses a leading zero byte.
  return suite.ed25519.signingKey(concat([CONNECTION_SEED_LABEL, secret]))
}

export async function sessionIdOfKey(
  hash: Hash,
  peer: Uint8Array,
  publicKey: Uint8Array,
): Promise<Uint8Array> {
  const digest = await hash.sha256(SESSION_LABEL, peer, publicKey)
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
