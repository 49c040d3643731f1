// Adapts noble's ciphers to the suite. noble.ts and noble-classical.ts are separate downloads, and
// have one cipher each.

import { type Aead, checkSize, SIZES } from './suite.ts'

type NobleCipher = (
  key: Uint8Array,
  nonce: Uint8Array,
  aad: Uint8Array,
) => { encrypt(plaintext: Uint8Array): Uint8Array; decrypt(sealed: Uint8Array): Uint8Array }

export function toAead(cipher: NobleCipher): Aead {
  return {
    key: async (bytes) => {
      checkSize(bytes, SIZES.aeadKey)

      // The caller may erase its bytes.
      const key = bytes.slice()
      return {
        seal: async (nonce, aad, plaintext) => cipher(key, nonce, aad).encrypt(plaintext),
        open: async (nonce, aad, sealed) => {
          try {
            return cipher(key, nonce, aad).decrypt(sealed)
          } catch {
            // noble throws if the tag is wrong or missing.
            return undefined
          }
        },
      }
    },
  }
}
