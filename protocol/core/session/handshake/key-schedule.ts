// Derives the keys of a handshake. `h1` to `h4` are the transcript after each step. Each secret is
// expanded with a label and the transcript up to its first use.
//
// Independent operations are started together, here and in the rest of this folder. WebCrypto answers from other threads, and on a page
// that has just loaded the way there takes longer than the operation.

import { concat, type Hash, SIZES, type KemKeyPair, type Suite } from '../../crypto/suite.ts'
import { LINK_ID_BYTES } from './layout.ts'
import { utf8 } from '../../base/bytes.ts'
import { CONTEXTS } from '../../crypto/contexts.ts'

// ---- transcripts: what a hash of messages is a hash of

/** The name of the whole suite. Another suite or another kind of handshake gets another transcript. */
export const NAME = utf8('waypost/1 link: X-Wing, ML-DSA-65, ChaCha20-Poly1305, SHA-256')

// ---- signatures: contexts of ML-DSA

/** Different for each role, so that no signature can be reflected to its sender. */
export const SIGN_RESPONDER = CONTEXTS.handshakeResponder
export const SIGN_INITIATOR = CONTEXTS.handshakeInitiator

// ---- keys

/** From the shared secret: the keys of both boxes, and the master secret. */
const BOX_RESPONDER = utf8('waypost/1 box responder')
const BOX_INITIATOR = utf8('waypost/1 box initiator')
const MASTER = utf8('waypost/1 master')
/** From the master secret: the record keys of each direction, and the secrets that live as long as the link. */
export const TRAFFIC_INITIATOR = utf8('waypost/1 traffic initiator')
export const TRAFFIC_RESPONDER = utf8('waypost/1 traffic responder')
export const ROOT = utf8('waypost/1 root')
const PATHS = utf8('waypost/1 paths')
const LINK_ID = utf8('waypost/1 link id')
/** From the path key and the role, so that no message can be reflected to its sender. */
export const PATH_JOIN = utf8('waypost/1 path join')
export const PATH_ACCEPT = utf8('waypost/1 path accept')

// ---- records

/** From the secret of a direction in one epoch: the next epoch's secret, and the key and IV of each channel. */
export const RECORD_STEP = utf8('waypost/1 record step')
export const RECORD_KEY = utf8('waypost/1 record key')
export const RECORD_IV = utf8('waypost/1 record iv')
/** The start of the transcript of a key update. */
export const REKEY = utf8('waypost/1 rekey')

export interface SecretKey {
  readonly pair: KemKeyPair
  readonly seed: Uint8Array
}

export async function secretKey(suite: Suite): Promise<SecretKey> {
  const seed = suite.random(SIZES.kemSeed)
  return { seed, pair: await suite.kem.keyPair(seed) }
}

const NO_SALT = new Uint8Array(SIZES.hash)
/** Each key encrypts one box, so the nonce can be zero. */
export const NONCE_0 = new Uint8Array(SIZES.nonce)

/** Overwrites secrets with zeros. Copies of the engine remain. */
export function wipe(...secrets: readonly (Uint8Array | undefined)[]): void {
  for (const secret of secrets) secret?.fill(0)
}

/**
 * Returns a copy of the secret and erases the original. Throws if it is already erased. So no secret is used twice, which would repeat
 * nonces, and no key is made of zeros.
 */
export function takeSecret(secret: Uint8Array): Uint8Array {
  if (secret.every((byte) => byte === 0)) throw new TypeError('this secret was taken or erased before')
  const ours = secret.slice()
  wipe(secret)
  return ours
}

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

export async function boxKeys(hash: Hash, sharedSecret: Uint8Array, h2: Uint8Array): Promise<BoxKeys> {
  const prk = await hash.extract(NO_SALT, sharedSecret)
  const of = (label: Uint8Array) => expand(hash, prk, label, h2)
  const [responder, initiator, master] = await Promise.all([of(BOX_RESPONDER), of(BOX_INITIATOR), of(MASTER)])
  wipe(prk)
  return { responder, initiator, master }
}

export interface LinkSecrets {
  /** For records of the initiator, and of the responder. */
  readonly initiator: Uint8Array
  readonly responder: Uint8Array
  /** For key updates: new secrets are mixed into it. */
  readonly root: Uint8Array
  /** Authenticates further paths. */
  readonly paths: Uint8Array
  /** Identifies the link. Not secret. */
  readonly id: Uint8Array
}

export async function linkSecrets(hash: Hash, master: Uint8Array, h4: Uint8Array): Promise<LinkSecrets> {
  const of = (label: Uint8Array, length?: number) => expand(hash, master, label, h4, length)
  const [initiator, responder, root, paths, id] = await Promise.all([
    of(TRAFFIC_INITIATOR),
    of(TRAFFIC_RESPONDER),
    of(ROOT),
    of(PATHS),
    of(LINK_ID, LINK_ID_BYTES),
  ])
  return { initiator, responder, root, paths, id }
}
