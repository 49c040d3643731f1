// Derives the keys of a handshake. `h1` to `h4` are the transcript hashes after each step. Each
// secret is derived with its own label and with the hash of the transcript so far.
//
// Throughout this folder, independent operations are started in parallel. WebCrypto runs each
// operation on another thread, and on a page that has just loaded, switching threads takes longer
// than the operation itself.

import { concat, utf8 } from '../../base/bytes.ts'
import { CONTEXTS } from '../../crypto/contexts.ts'
import { type Hash, SIZES } from '../../crypto/suite.ts'
import { LINK_ID_BYTES } from './layout.ts'

// Labels for domain separation. Each has a single use and is followed by fixed-length data, so no
// two uses can collide.

/**
 * This label begins every transcript, so that a different cipher suite or handshake produces a
 * different transcript.
 */
export const NAME = utf8('waypost/1 link: X-Wing, ML-DSA-65, ChaCha20-Poly1305, SHA-256')

/**
 * Each role signs in its own ML-DSA context, so that a signature cannot be reflected to its sender.
 */
export const SIGN_RESPONDER = CONTEXTS.handshakeResponder
export const SIGN_INITIATOR = CONTEXTS.handshakeInitiator

/**
 * Labels for the three values that are derived from the shared secret. One is the master secret.
 * The other two are the keys that encrypt each peer's proof of identity (its "box").
 */
const BOX_RESPONDER = utf8('waypost/1 box responder')
const BOX_INITIATOR = utf8('waypost/1 box initiator')
const MASTER = utf8('waypost/1 master')
/**
 * Labels for deriving the traffic secrets and the link's long-lived secrets from the master secret.
 */
export const TRAFFIC_INITIATOR = utf8('waypost/1 traffic initiator')
export const TRAFFIC_RESPONDER = utf8('waypost/1 traffic responder')
export const ROOT = utf8('waypost/1 root')
const PATHS = utf8('waypost/1 paths')
const LINK_ID = utf8('waypost/1 link id')
/**
 * These labels are combined with the path secret and the role, so that a message cannot be
 * reflected to its sender.
 */
export const PATH_JOIN = utf8('waypost/1 path join')
export const PATH_ACCEPT = utf8('waypost/1 path accept')

/**
 * Labels for the values that are derived from an epoch's secret: the next epoch's secret, and each
 * channel's key and IV.
 */
export const RECORD_STEP = utf8('waypost/1 record step')
export const RECORD_KEY = utf8('waypost/1 record key')
export const RECORD_IV = utf8('waypost/1 record iv')
/** The start of the transcript of a key update. */
export const REKEY = utf8('waypost/1 rekey')

const NO_SALT = new Uint8Array(SIZES.hash)
/** Each of the handshake's keys encrypts only one message, so the nonce can be zero. */
export const ZERO_NONCE = new Uint8Array(SIZES.nonce)

/**
 * Overwrites secrets with zeros. This cannot erase any copies that the JavaScript engine has made.
 */
export function wipe(...secrets: readonly (Uint8Array | undefined)[]): void {
  for (const secret of secrets) {
    secret?.fill(0)
  }
}

/**
 * Returns a copy of the secret and erases the original. It throws if the secret has already been
 * erased. Using a secret twice would repeat nonces, and using an erased secret would derive keys
 * from zeros.
 */
export function takeSecret(secret: Uint8Array): Uint8Array {
  if (secret.every((byte) => byte === 0)) {
    throw new TypeError('this secret has already been taken or erased')
  }

  const copy = secret.slice()
  wipe(secret)
  return copy
}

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

export interface BoxKeys {
  readonly responder: Uint8Array
  readonly initiator: Uint8Array
  readonly master: Uint8Array
}

/** Erases what is left of the keys once the responder's box has been encrypted or decrypted. */
export function wipeRemainingKeys({ initiator, master }: BoxKeys): void {
  wipe(initiator, master)
}

/** Derives the keys that encrypt each peer's proof of identity, and the master secret. */
export async function boxKeys(
  hash: Hash,
  sharedSecret: Uint8Array,
  h2: Uint8Array,
): Promise<BoxKeys> {
  const prk = await hash.extract(NO_SALT, sharedSecret)
  const [responder, initiator, master] = await Promise.all([
    expand(hash, prk, BOX_RESPONDER, h2),
    expand(hash, prk, BOX_INITIATOR, h2),
    expand(hash, prk, MASTER, h2),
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
    expand(hash, master, TRAFFIC_INITIATOR, h4),
    expand(hash, master, TRAFFIC_RESPONDER, h4),
    expand(hash, master, ROOT, h4),
    expand(hash, master, PATHS, h4),
    expand(hash, master, LINK_ID, h4, LINK_ID_BYTES),
  ])

  return { initiator, responder, root, paths, id }
}
