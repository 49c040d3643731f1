// SHA-256, AES-GCM, Ed25519 and X-Wing, including its X25519 half, in JavaScript. Only pages on
// plain HTTP, and browsers without Ed25519 or X25519, download this file.

import { gcm } from '@noble/ciphers/aes.js'
import { ml_kem768_x25519 } from '@noble/post-quantum/hybrid.js'
import { toAead } from './pure-aead.ts'
import { checkSize, type Encapsulated, type Kem, SIZES } from './suite.ts'

export { pureEd25519, pureHash } from './pure-ed25519.ts'

const ENCAPSULATION_SEED_BYTES = 64

export const pureGcm = toAead(gcm)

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
