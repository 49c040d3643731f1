// JavaScript implementations of the algorithms that are new to WebCrypto, from the noble libraries.
// They are loaded only if the platform lacks an algorithm, or by tests that need fixed randomness.
// The prefix `pure` distinguishes them from their `native` counterparts.

import { chacha20poly1305 } from '@noble/ciphers/chacha.js'
import { sha3_256, shake256 } from '@noble/hashes/sha3.js'
import { ml_dsa65 } from '@noble/post-quantum/ml-dsa.js'
import { ml_kem768 } from '@noble/post-quantum/ml-kem.js'
import { concat } from '../base/bytes.ts'
import { type Aead, checkSize, type MlDsa, SIZES } from './suite.ts'

export const pureAead: Aead = {
  key: async (bytes) => {
    checkSize(bytes, SIZES.aeadKey)

    // The caller may erase its bytes.
    const key = bytes.slice()
    return {
      seal: async (nonce, aad, plaintext) => chacha20poly1305(key, nonce, aad).encrypt(plaintext),
      open: async (nonce, aad, sealed) => {
        if (sealed.length < SIZES.tag) {
          return undefined
        }

        try {
          return chacha20poly1305(key, nonce, aad).decrypt(sealed)
        } catch {
          // noble throws if the tag is wrong.
          return undefined
        }
      },
    }
  },
}

export function pureMlDsa(random: (length: number) => Uint8Array): MlDsa {
  return {
    signingKey: async (seed) => {
      checkSize(seed, SIZES.signatureSeed)
      const { publicKey, secretKey } = ml_dsa65.keygen(seed)
      return {
        publicKey,
        sign: async (context, message) =>
          ml_dsa65.sign(message, secretKey, { context, extraEntropy: random(32) }),
      }
    },
    verify: async (publicKey, context, message, signature) => {
      if (publicKey.length !== SIZES.mlDsaPublicKey || signature.length !== SIZES.signature) {
        return false
      }

      try {
        return ml_dsa65.verify(signature, message, publicKey, { context })
      } catch {
        // Input that noble cannot even parse is not a valid signature.
        return false
      }
    },
  }
}

// ---- parts of X-Wing, which combines ML-KEM and X25519, for hybrid-kem.ts

// The ASCII string \.//^\ from the X-Wing specification
const XWING_LABEL = Uint8Array.of(0x5c, 0x2e, 0x2f, 0x2f, 0x5e, 0x5c)
const ML_KEM_SEED_BYTES = 64
const X25519_SEED_BYTES = 32

/** Derives the ML-KEM seed and the X25519 seed from an X-Wing seed. */
export function expandKemSeed(seed: Uint8Array): {
  readonly mlKem: Uint8Array
  readonly x25519: Uint8Array
} {
  checkSize(seed, SIZES.kemSeed)
  const expanded = shake256(seed, { dkLen: ML_KEM_SEED_BYTES + X25519_SEED_BYTES })

  return {
    mlKem: expanded.slice(0, ML_KEM_SEED_BYTES),
    x25519: expanded.slice(ML_KEM_SEED_BYTES),
  }
}

/**
 * Combines the ML-KEM secret and the X25519 secret as the X-Wing specification prescribes, and
 * erases both.
 */
export function combineKem(
  mlKemSecret: Uint8Array,
  x25519Secret: Uint8Array,
  x25519Ciphertext: Uint8Array,
  x25519PublicKey: Uint8Array,
): Uint8Array {
  const input = concat([mlKemSecret, x25519Secret, x25519Ciphertext, x25519PublicKey, XWING_LABEL])
  const sharedSecret = sha3_256(input)

  for (const used of [mlKemSecret, x25519Secret, input]) {
    used.fill(0)
  }

  return sharedSecret
}

/** ML-KEM-768, implemented by WebCrypto or noble. */
export interface MlKem {
  keyPair(
    seed: Uint8Array,
  ): Promise<{ publicKey: Uint8Array; decapsulate(ciphertext: Uint8Array): Promise<Uint8Array> }>
  encapsulate(publicKey: Uint8Array): Promise<{ ciphertext: Uint8Array; secret: Uint8Array }>
}

/** Implements ML-KEM-768 in JavaScript, for platforms that provide X25519 but not ML-KEM. */
export function pureMlKem(random: (length: number) => Uint8Array): MlKem {
  return {
    keyPair: async (seed) => {
      const { publicKey, secretKey } = ml_kem768.keygen(seed)
      return {
        publicKey,
        decapsulate: async (ciphertext) => ml_kem768.decapsulate(ciphertext, secretKey),
      }
    },
    encapsulate: async (publicKey) => {
      const { cipherText, sharedSecret } = ml_kem768.encapsulate(publicKey, random(32))
      return { ciphertext: cipherText, secret: sharedSecret }
    },
  }
}
