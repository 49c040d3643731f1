// ChaCha20-Poly1305 and ML-DSA in JavaScript, from the noble libraries. Only features and
// persistent identities need them, and load them only if WebCrypto lacks one. The prefix `pure`
// distinguishes them from their `native` counterparts.

import { chacha20poly1305 } from '@noble/ciphers/chacha.js'
import { ml_dsa65 } from '@noble/post-quantum/ml-dsa.js'
import { toAead } from './pure-aead.ts'
import { checkSize, type MlDsa, SIZES } from './suite.ts'

export const pureAead = toAead(chacha20poly1305)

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
