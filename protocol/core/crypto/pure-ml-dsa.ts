// ML-DSA in JavaScript. A client loads it as a part of noble.ts. It has its own file for readers
// that verify signatures but encrypt nothing.

import { ml_dsa65 } from '@noble/post-quantum/ml-dsa.js'
import { checkSize, type MlDsa, SIZES } from './suite.ts'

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
