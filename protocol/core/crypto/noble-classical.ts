// SHA-256, AES-GCM, Ed25519 and X-Wing, including its X25519 half, in JavaScript. Only pages on
// plain HTTP, and browsers without Ed25519 or X25519, download this file.

import { gcm } from '@noble/ciphers/aes.js'
import { ed25519 } from '@noble/curves/ed25519.js'
import { bytesToNumberLE } from '@noble/curves/utils.js'
import { expand, extract } from '@noble/hashes/hkdf.js'
import { hmac } from '@noble/hashes/hmac.js'
import { sha256, sha512 } from '@noble/hashes/sha2.js'
import { ml_kem768_x25519 } from '@noble/post-quantum/hybrid.js'
import { concat, equalBytes } from '../base/formats/bytes.ts'
import type { Ed25519 } from './ed25519.ts'
import { toAead } from './pure-aead.ts'
import { checkSize, type Encapsulated, type Hash, type Kem, SIZES } from './suite.ts'

const ENCAPSULATION_SEED_BYTES = 64

export const pureGcm = toAead(gcm)

export const pureHash: Hash = {
  sha256: async (...parts) => sha256(concat(parts)),
  hmac: async (key, ...parts) => hmac(sha256, key, concat(parts)),
  extract: async (salt, secret) => extract(sha256, secret, salt),
  expand: async (key, info, length) => expand(sha256, key, info, length),
}

/** X-Wing in JavaScript, using the given source of randomness. */
export function pureKem(random: (length: number) => Uint8Array): Kem {
  return {
    keyPair: async (seed) => {
      checkSize(seed, SIZES.kemSeed)
      const { publicKey, secretKey } = ml_kem768_x25519.keygen(seed)
      return {
        publicKey,
        decapsulate: async (ciphertext) => {
          if (ciphertext.length !== SIZES.kemCiphertext) {
            return undefined
          }

          try {
            return ml_kem768_x25519.decapsulate(ciphertext, secretKey)
          } catch {
            // noble throws if the X25519 half is a point of small order.
            return undefined
          }
        },
      }
    },
    encapsulate: async (publicKey) => encapsulateWith(publicKey, random(ENCAPSULATION_SEED_BYTES)),
  }
}

function encapsulateWith(publicKey: Uint8Array, randomness: Uint8Array): Encapsulated | undefined {
  if (publicKey.length !== SIZES.kemPublicKey) {
    return undefined
  }

  try {
    const { cipherText, sharedSecret } = ml_kem768_x25519.encapsulate(publicKey, randomness)
    return { ciphertext: cipherText, sharedSecret }
  } catch {
    // noble throws if either half of the public key is invalid.
    return undefined
  }
}

// ---- Ed25519 ------------------------------------------------------------------------------------

const { Point } = ed25519
const POINT_BYTES = 32

export const pureEd25519: Ed25519 = {
  async signingKey(seed) {
    // The caller may erase its seed.
    const secretKey = seed.slice()
    return {
      publicKey: ed25519.getPublicKey(secretKey),
      sign: async (bytes) => ed25519.sign(bytes, secretKey),
    }
  },

  // RFC 8032 (section 5.1.7) allows two verification equations. WebCrypto uses the one without the
  // cofactor, and noble's `verify` uses the other, which accepts more. A publisher could exploit
  // that with a message that we forward and our neighbours hold against us as forged.
  async verify(publicKey, signature, signed) {
    const r = signature.subarray(0, POINT_BYTES)
    const s = bytesToNumberLE(signature.subarray(POINT_BYTES))
    const digest = sha512(concat([r, publicKey, signed]))
    const k = Point.Fn.create(bytesToNumberLE(digest))

    // The signature is valid if R = [s]B - [k]A, where B is the base point and A the public key.
    const sB = Point.BASE.multiplyUnsafe(s)
    const kA = Point.fromBytes(publicKey).multiplyUnsafe(k)
    return equalBytes(sB.subtract(kA).toBytes(), r)
  },
}
