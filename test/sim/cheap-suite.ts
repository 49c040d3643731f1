// A fake crypto suite that is even cheaper than toy-suite.ts, whose SHA-256 calls take a third of a
// schedule's running time. A single 64-bit checksum replaces hashes, tags and signatures. It
// detects wrong keys and corrupted bytes, but offers no protection against forgery.

import { equalBytes } from '../../protocol/core/base/formats/bytes.ts'
import type { Ed25519 } from '../../protocol/core/crypto/ed25519.ts'
import { identitySignatures, KEY_HEADER_BYTES } from '../../protocol/core/crypto/identity-keys.ts'
import {
  type AeadKey,
  type Hash,
  type MlDsa,
  SIZES,
  type Suite,
} from '../../protocol/core/crypto/suite.ts'
import { toySuite } from './toy-suite.ts'

/**
 * Returns the checksum of the concatenated parts. If `length` exceeds 32 bytes, the result is
 * padded with zeros.
 */
export function checksum(parts: readonly Uint8Array[], length: number = SIZES.hash): Uint8Array {
  let a = 1
  let b = 2
  let offset = 0

  for (const part of parts) {
    const view = part.length > 1_000 ? new DataView(part.buffer, part.byteOffset) : undefined

    for (let i = 0; i < part.length; i++, offset++) {
      // Skip runs of zeros quickly, because keys and signatures are mostly padding.
      while (view !== undefined && i + 8 < part.length && hasEightZeros(view, i)) {
        i += 8
        offset += 8
      }

      if (part[i] === 0) {
        continue
      }

      const word = (offset << 8) | (part[i] as number)
      a = Math.imul(a ^ (a >>> 15) ^ word, 0x85ebca6b)
      b = Math.imul((b ^ (b >>> 13)) + word, 0xc2b2ae35) + a
    }
  }

  // Stretch the 64 bits of state into the bytes of the result.
  const bytes = new Uint8Array(length)
  for (let i = 0; i < Math.min(length, SIZES.hash); i++) {
    a = Math.imul(a ^ (a >>> 15), 0x85ebca6b) + offset
    b = Math.imul(b ^ (b >>> 13), 0xc2b2ae35) + a
    bytes[i] = b >>> 24
  }

  return bytes
}

function hasEightZeros(view: DataView, offset: number): boolean {
  return (view.getInt32(offset) | view.getInt32(offset + 4)) === 0
}

/** Keys, ciphertexts and signatures consist of a checksum followed by zeros. */
function withoutPadding(bytes: Uint8Array): Uint8Array {
  return bytes.slice(0, SIZES.hash)
}

export function aeadKey(key: Uint8Array): AeadKey {
  return {
    async seal(nonce, aad, plaintext) {
      const sealed = new Uint8Array(plaintext.length + SIZES.tag)
      sealed.set(plaintext)
      sealed.set(checksum([key, nonce, aad, plaintext], SIZES.tag), plaintext.length)

      return sealed
    },
    async open(nonce, aad, sealed) {
      const plaintext = sealed.slice(0, -SIZES.tag)
      const tag = checksum([key, nonce, aad, plaintext], SIZES.tag)
      return equalBytes(tag, sealed.slice(plaintext.length)) ? plaintext : undefined
    },
  }
}

export type KeySizes = Readonly<
  Record<'kemPublicKey' | 'kemCiphertext' | 'signaturePublicKey' | 'signature', number>
>

export function cheapSuite(random: (length: number) => Uint8Array, sizes: KeySizes = SIZES): Suite {
  const toy = toySuite(random)
  const hash: Hash = {
    ...toy.hash,
    sha256: async (...parts) => checksum(parts),
    hmac: async (...parts) => checksum(parts),
  }

  return {
    ...toy,
    hash,
    gcm: { key: async (key) => aeadKey(key.slice()) },
    aead: { key: async (key) => aeadKey(key) },
    kem: {
      async keyPair(seed) {
        const publicKey = checksum([seed], sizes.kemPublicKey)
        return {
          publicKey,
          decapsulate: async (ciphertext) =>
            checksum([withoutPadding(publicKey), withoutPadding(ciphertext)]),
        }
      },
      async encapsulate(publicKey) {
        const ciphertext = checksum([random(8)], sizes.kemCiphertext)
        return {
          ciphertext,
          sharedSecret: checksum([withoutPadding(publicKey), withoutPadding(ciphertext)]),
        }
      },
    },
    signatures: identitySignatures(hash, cheapMlDsa(sizes), cheapEd25519, sizes),
    ed25519: cheapEd25519,
  }
}

function cheapMlDsa(sizes: KeySizes): MlDsa {
  return {
    async signingKey(seed) {
      const publicKey = checksum([seed], sizes.signaturePublicKey - KEY_HEADER_BYTES)
      return {
        publicKey,
        sign: async (context, message) =>
          checksum([withoutPadding(publicKey), context, message], sizes.signature),
      }
    },
    verify: async (publicKey, context, message, signature) =>
      signature.length === sizes.signature &&
      equalBytes(
        checksum([withoutPadding(publicKey), context, message]),
        withoutPadding(signature),
      ),
  }
}

const cheapEd25519: Ed25519 = {
  async signingKey(seed) {
    const publicKey = checksum([seed])
    return {
      publicKey,
      sign: async (bytes) => checksum([publicKey, bytes], SIZES.compactSignature),
    }
  },
  verify: async (publicKey, signature, signed) =>
    equalBytes(signature, checksum([publicKey, signed], SIZES.compactSignature)),
}
