// An identity has two signing keys, which derive from one seed. ML-DSA signs whatever must resist a
// quantum computer. Ed25519 makes the compact signatures of frames that are too small and too
// frequent for that. Both public keys travel as one byte string, and the peer id commits to it:
//
//   header      kind 1 ‖ Ed25519 key 32
//   public key  header ‖ ML-DSA key 1952
//   preimage    header ‖ SHA-256(ML-DSA key)
//
// The peer id is a hash of the preimage, so 65 bytes prove which Ed25519 key belongs to an id.
//
// Anyone can combine a key of someone else with a key of their own, which gives a new id. Neither
// kind of signature may be valid for that id. ML-DSA therefore signs the header along with the
// message (it covers its own public key anyway), and Ed25519 signs the preimage.

import { concat } from '../base/bytes.ts'
import { ED25519_SEED_LABEL, ML_DSA_SEED_LABEL } from './contexts.ts'
import type { Ed25519 } from './ed25519.ts'
import {
  checkSize,
  type Hash,
  type IdentityKind,
  type MlDsa,
  SIZES,
  type Signatures,
} from './suite.ts'

const KIND_BYTE: Readonly<Record<IdentityKind, number>> = { ephemeral: 0, persistent: 1 }
export const KEY_HEADER_BYTES = 33

/** Takes a public key or a preimage, because both begin with the header. */
export function isEphemeral(key: Uint8Array): boolean {
  return key[0] === KIND_BYTE.ephemeral
}

export function identitySignatures(hash: Hash, mlDsa: MlDsa, ed25519: Ed25519): Signatures {
  return {
    async signingKey(seed, kind = 'persistent') {
      checkSize(seed, SIZES.signatureSeed)
      const [mlDsaSeed, ed25519Seed] = await Promise.all([
        hash.expand(seed, ML_DSA_SEED_LABEL, SIZES.signatureSeed),
        hash.expand(seed, ED25519_SEED_LABEL, SIZES.signatureSeed),
      ])

      // WebKitGTK refuses a seed that begins with a zero byte (2026-12,
      // https://webkit.org/b/307095).
      ed25519Seed[0] ||= 1

      // Ed25519 goes first, so that the platform works on it while JavaScript runs ML-DSA.
      const [ed25519Key, mlDsaKey] = await Promise.all([
        ed25519.signingKey(ed25519Seed),
        mlDsa.signingKey(mlDsaSeed),
      ])
      mlDsaSeed.fill(0)
      ed25519Seed.fill(0)

      const header = concat([Uint8Array.of(KIND_BYTE[kind]), ed25519Key.publicKey])
      const publicKey = concat([header, mlDsaKey.publicKey])
      const preimage = await toIdPreimage(hash, publicKey)

      return {
        publicKey,
        preimage,
        sign: (context, message) => mlDsaKey.sign(context, concat([header, message])),
        signCompact: (context, message) =>
          ed25519Key.sign(compactSignedBytes(preimage, context, message)),
      }
    },

    verify(publicKey, context, message, signature) {
      const signed = concat([publicKey.subarray(0, KEY_HEADER_BYTES), message])
      return mlDsa.verify(publicKey.subarray(KEY_HEADER_BYTES), context, signed, signature)
    },
  }
}

export async function toIdPreimage(hash: Hash, publicKey: Uint8Array): Promise<Uint8Array> {
  const mlDsaKeyHash = await hash.sha256(publicKey.subarray(KEY_HEADER_BYTES))
  return concat([publicKey.subarray(0, KEY_HEADER_BYTES), mlDsaKeyHash])
}

/** Ed25519 has no contexts of its own, so the context is part of what it signs. */
export function compactSignedBytes(
  preimage: Uint8Array,
  context: Uint8Array,
  message: Uint8Array,
): Uint8Array {
  if (context.length > 255) {
    throw new RangeError('a signature context has at most 255 bytes')
  }

  return concat([Uint8Array.of(context.length), context, preimage, message])
}
