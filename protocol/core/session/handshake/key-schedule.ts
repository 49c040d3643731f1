// Derives the secrets of a handshake, in which each peer sends its proof of identity in an
// encrypted *box*. Each secret is derived with its own label, and with the hash of the transcript
// so far:
//
//   h1  the protocol's name, the route between the peers, and the initiator's KEM public key
//   h2  also the responder's KEM ciphertext    shared secret -> box keys and master secret
//   h3  also the responder's box
//   h4  also the initiator's box               master secret -> the link's secrets
//
// Throughout this folder, independent operations are started in parallel. WebCrypto runs each
// operation on another thread, and on a page that has just loaded, switching threads takes longer
// than the operation itself.

import { concat } from '../../base/bytes.ts'
import { type Hash, SIZES } from '../../crypto/suite.ts'
import {
  INITIATOR_BOX_LABEL,
  INITIATOR_TRAFFIC_LABEL,
  LINK_ID_LABEL,
  MASTER_LABEL,
  PATH_SECRET_LABEL,
  RESPONDER_BOX_LABEL,
  RESPONDER_TRAFFIC_LABEL,
  ROOT_LABEL,
} from './labels.ts'
import { LINK_ID_BYTES } from './layout.ts'
import { wipe } from './secrets.ts'

const NO_SALT = new Uint8Array(SIZES.hash)
/** Each of the handshake's keys encrypts only one message, so the nonce can be zero. */
export const ZERO_NONCE = new Uint8Array(SIZES.nonce)

/** HKDF-Expand, with the label followed by the context as its `info`. */
export function expand(
  hash: Hash,
  secret: Uint8Array,
  label: Uint8Array,
  context: Uint8Array,
  length: number = SIZES.hash,
): Promise<Uint8Array> {
  return hash.expand(secret, concat([label, context]), length)
}

export interface HandshakeSecrets {
  /** The keys that encrypt the responder's box and the initiator's. */
  readonly responder: Uint8Array
  readonly initiator: Uint8Array
  readonly master: Uint8Array
}

/**
 * Erases the secrets of a handshake that is abandoned halfway. Both sides erase `responder` as soon
 * as they have used it, so only the other two are left.
 */
export function wipeRemainingKeys({ initiator, master }: HandshakeSecrets): void {
  wipe(initiator, master)
}

/** Derives the keys that encrypt each peer's proof of identity, and the master secret. */
export async function boxKeys(
  hash: Hash,
  sharedSecret: Uint8Array,
  h2: Uint8Array,
): Promise<HandshakeSecrets> {
  const prk = await hash.extract(NO_SALT, sharedSecret)
  const [responder, initiator, master] = await Promise.all([
    expand(hash, prk, RESPONDER_BOX_LABEL, h2),
    expand(hash, prk, INITIATOR_BOX_LABEL, h2),
    expand(hash, prk, MASTER_LABEL, h2),
  ])
  wipe(prk)

  return { responder, initiator, master }
}

export interface LinkSecrets {
  /** The traffic secrets for records sent by the initiator and by the responder. */
  readonly initiator: Uint8Array
  readonly responder: Uint8Array
  /** The root secret, into which each key update mixes its new shared secret. */
  readonly root: Uint8Array
  /** The secret that authenticates paths which are added to the link later. */
  readonly paths: Uint8Array
  /** Identifies the link. It is not secret. */
  readonly id: Uint8Array
}

export async function linkSecrets(
  hash: Hash,
  master: Uint8Array,
  h4: Uint8Array,
): Promise<LinkSecrets> {
  const [initiator, responder, root, paths, id] = await Promise.all([
    expand(hash, master, INITIATOR_TRAFFIC_LABEL, h4),
    expand(hash, master, RESPONDER_TRAFFIC_LABEL, h4),
    expand(hash, master, ROOT_LABEL, h4),
    expand(hash, master, PATH_SECRET_LABEL, h4),
    expand(hash, master, LINK_ID_LABEL, h4, LINK_ID_BYTES),
  ])

  return { initiator, responder, root, paths, id }
}
