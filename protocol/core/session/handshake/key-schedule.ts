// Derives the keys of a handshake. `h1` to `h4` are the transcript after each step. Each secret is
// expanded with a label and the transcript up to its first use.
//
// Independent operations are started together, here and in the rest of this folder. WebCrypto answers from other threads, and on a page
// that has just loaded the way there takes longer than the operation.

import { concat, type Hash, SIZES } from '../../crypto/suite.ts'
import {
  BOX_INITIATOR,
  BOX_RESPONDER,
  LINK_ID,
  MASTER,
  PATHS,
  ROOT,
  TRAFFIC_INITIATOR,
  TRAFFIC_RESPONDER,
} from './labels.ts'
import { LINK_ID_BYTES } from './layout.ts'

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
