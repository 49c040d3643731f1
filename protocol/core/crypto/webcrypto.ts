// Implements all algorithms with WebCrypto. If the platform lacks one, creating a key throws, and
// suite-selector.ts falls back to JavaScript.

import { BoundedMap } from '../base/containers/bounded-map.ts'
import { concat } from '../base/formats/bytes.ts'
import { toMapKey } from '../base/formats/encoding.ts'
import { nativeEd25519 } from './ed25519.ts'
import { identitySignatures } from './identity-keys.ts'
import type { Subtle, SubtleKey } from './subtle-crypto.ts'
import {
  type Aead,
  checkSize,
  type Hash,
  type Kem,
  type MlDsa,
  SIZES,
  type Signatures,
} from './suite.ts'

export const CHACHA = 'ChaCha20-Poly1305'
export const GCM = 'AES-GCM'
/** WebCrypto's name for X-Wing, the key encapsulation that combines ML-KEM and X25519. */
export const XWING = 'MLKEM768-X25519'
export const MLDSA = 'ML-DSA-65'

// ---- hashes -------------------------------------------------------------------------------------

export type ImportHmacKey = (key: Uint8Array) => SubtleKey | Promise<SubtleKey>

/**
 * Caches the most recently imported HMAC keys. The edge signs with the same few keys all the time,
 * and importing a key costs as much as signing.
 */
export function cachedHmacKeys(subtle: Subtle, sizeMax: number): ImportHmacKey {
  const cache = new BoundedMap<string, SubtleKey>(sizeMax)
  const importKey = hmacImport(subtle)

  return (key) => {
    const cacheKey = toMapKey(key)
    const cached = cache.get(cacheKey)
    if (cached !== undefined) {
      return cached
    }

    // Cache the key rather than its promise. In a Worker, a promise created by one request may
    // never resolve for another.
    return importKey(key).then((imported) => {
      cache.set(cacheKey, imported)
      return imported
    })
  }
}

/** Pass `cachedHmacKeys` as `importKey` to avoid importing the same key repeatedly. */
export function nativeHash(subtle: Subtle, importKey: ImportHmacKey = hmacImport(subtle)): Hash {
  const hmac = async (key: Uint8Array, ...parts: readonly Uint8Array[]) => {
    const imported = await importKey(key)
    return new Uint8Array(await subtle.sign('HMAC', imported, joinParts(parts)))
  }

  return {
    sha256: async (...parts) => new Uint8Array(await subtle.digest('SHA-256', joinParts(parts))),
    hmac,
    extract: hmac,
    // HKDF-Expand (RFC 5869): each block of output is HMAC(key, previous block ‖ info ‖ counter).
    // WebCrypto's own HKDF cannot expand a key without extracting it first.
    expand: async (key, info, length) => {
      const output = new Uint8Array(length)

      for (let offset = 0, counter = 1; offset < length; offset += SIZES.hash, counter++) {
        // The first block has no predecessor. Its range ends at 0, so `subarray` is empty.
        const previousBlock = output.subarray(offset - SIZES.hash, offset)
        const input = concat([previousBlock, info, Uint8Array.of(counter)])
        const block = await hmac(key, input)
        output.set(block.subarray(0, length - offset), offset)

        // Callers erase the output, which would achieve nothing if these copies remained.
        input.fill(0)
        block.fill(0)
      }

      return output
    },
  }
}

/** Returns a function that turns bytes into an HMAC key, without caching. */
export function hmacImport(subtle: Subtle): (key: Uint8Array) => Promise<SubtleKey> {
  const algorithm = { name: 'HMAC', hash: 'SHA-256' }

  return (key) => {
    // WebCrypto refuses an empty key. HMAC pads keys with zeros, so one zero byte is equivalent.
    const bytes = key.length === 0 ? new Uint8Array(1) : key
    return subtle.importKey('raw', bytes, algorithm, false, ['sign'])
  }
}

/**
 * Concatenates the parts. A single part is passed on without a copy, which is safe because
 * WebCrypto copies its input synchronously.
 */
function joinParts(parts: readonly Uint8Array[]): Uint8Array {
  return parts.length === 1 ? (parts[0] as Uint8Array) : concat(parts)
}

// ---- encryption ---------------------------------------------------------------------------------

export function nativeAead(subtle: Subtle, name: typeof CHACHA | typeof GCM): Aead {
  // The newer algorithms have their own name for a raw key.
  const format = name === GCM ? 'raw' : 'raw-secret'

  const algorithm = (iv: Uint8Array, additionalData: Uint8Array) => ({
    name,
    iv,
    additionalData,
    tagLength: 8 * SIZES.tag,
  })

  return {
    key: async (bytes) => {
      checkSize(bytes, SIZES.aeadKey)
      const key = await subtle.importKey(format, bytes, name, false, ['encrypt', 'decrypt'])

      return {
        seal: async (nonce, aad, plaintext) =>
          new Uint8Array(await subtle.encrypt(algorithm(nonce, aad), key, plaintext)),
        // WebCrypto rejects if the message fails authentication, which we report as undefined.
        open: (nonce, aad, sealed) =>
          subtle.decrypt(algorithm(nonce, aad), key, sealed).then(
            (plaintext) => new Uint8Array(plaintext),
            () => undefined,
          ),
      }
    },
  }
}

// ---- key encapsulation --------------------------------------------------------------------------

export function nativeKem(subtle: Subtle): Kem {
  return {
    keyPair: async (seed) => {
      checkSize(seed, SIZES.kemSeed)
      const key = await subtle.importKey('raw-seed', seed, XWING, true, ['decapsulateBits'])
      const publicKey = await rawPublicKey(subtle, key, 'encapsulateBits')
      checkSize(publicKey, SIZES.kemPublicKey)

      return {
        publicKey,
        decapsulate: async (ciphertext) => {
          if (ciphertext.length !== SIZES.kemCiphertext) {
            return undefined
          }

          // A ciphertext that the platform refuses is also reported as undefined.
          return subtle.decapsulateBits(XWING, key, ciphertext).then(
            (secret) => new Uint8Array(secret),
            () => undefined,
          )
        },
      }
    },
    encapsulate: async (publicKey) => {
      if (publicKey.length !== SIZES.kemPublicKey) {
        return undefined
      }

      try {
        const key = await subtle.importKey('raw-public', publicKey, XWING, false, [
          'encapsulateBits',
        ])
        const { sharedKey, ciphertext } = await subtle.encapsulateBits(XWING, key)

        return { ciphertext: new Uint8Array(ciphertext), sharedSecret: new Uint8Array(sharedKey) }
      } catch {
        // The platform throws if the public key is invalid.
        return undefined
      }
    },
  }
}

// ---- signatures ---------------------------------------------------------------------------------

export function nativeSignatures(subtle: Subtle): Signatures {
  return identitySignatures(nativeHash(subtle), nativeMlDsa(subtle), nativeEd25519(subtle))
}

export function nativeMlDsa(subtle: Subtle): MlDsa {
  return {
    signingKey: async (seed) => {
      checkSize(seed, SIZES.signatureSeed)
      const key = await subtle.importKey('raw-seed', seed, MLDSA, true, ['sign'])
      const publicKey = await rawPublicKey(subtle, key, 'verify')

      return {
        publicKey,
        sign: async (context, message) =>
          new Uint8Array(await subtle.sign({ name: MLDSA, context }, key, message)),
      }
    },
    verify: async (publicKey, context, message, signature) => {
      if (publicKey.length !== SIZES.mlDsaPublicKey || signature.length !== SIZES.signature) {
        return false
      }

      try {
        const key = await subtle.importKey('raw-public', publicKey, MLDSA, false, ['verify'])
        return await subtle.verify({ name: MLDSA, context }, key, signature, message)
      } catch {
        // A key that the platform cannot import verifies nothing.
        return false
      }
    },
  }
}

/** Returns the bytes of the public key that belongs to a private key. */
export async function rawPublicKey(subtle: Subtle, key: object, use: string): Promise<Uint8Array> {
  const publicKey = await subtle.getPublicKey(key, [use])
  return new Uint8Array((await subtle.exportKey('raw-public', publicKey)) as ArrayBuffer)
}
