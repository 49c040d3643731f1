// Builds the X-Wing key encapsulation from its two components, for platforms that have no native
// X-Wing. X25519 comes from WebCrypto, which is twenty times faster than JavaScript. ML-KEM comes
// from WebCrypto or noble.
//
// An X-Wing public key or ciphertext is the ML-KEM part followed by the X25519 part.

import { sha3_256, shake256 } from '@noble/hashes/sha3.js'
import { ml_kem768 } from '@noble/post-quantum/ml-kem.js'
import { concat } from '../base/formats/bytes.ts'
import { fromBase64url, fromHex } from '../base/formats/encoding.ts'
import { createProbes, type SuiteOptions } from './probes.ts'
import type { Subtle } from './subtle-crypto.ts'
import { CryptoError, checkSize, type Kem, SIZES, type Suite } from './suite.ts'
import { rawPublicKey } from './webcrypto.ts'

const ML_KEM_PUBLIC_KEY_BYTES = 1184
const ML_KEM_CIPHERTEXT_BYTES = 1088
const X25519_BYTES = 32

const MLKEM = 'ML-KEM-768'

// The ASCII string \.//^\ from the X-Wing specification
const XWING_LABEL = Uint8Array.of(0x5c, 0x2e, 0x2f, 0x2f, 0x5e, 0x5c)
const ML_KEM_SEED_BYTES = 64

/** Derives the ML-KEM seed and the X25519 seed from an X-Wing seed. */
function expandKemSeed(seed: Uint8Array): {
  readonly mlKem: Uint8Array
  readonly x25519: Uint8Array
} {
  checkSize(seed, SIZES.kemSeed)
  const expanded = shake256(seed, { dkLen: ML_KEM_SEED_BYTES + X25519_BYTES })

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

/** Returns the platform's ML-KEM-768. */
export function nativeMlKem(subtle: Subtle): MlKem {
  // Throws if the platform has no such method.
  const decapsulateBits = subtle.decapsulateBits.bind(subtle)
  return {
    keyPair: async (seed) => {
      const key = await subtle.importKey('raw-seed', seed, MLKEM, true, ['decapsulateBits'])
      return {
        publicKey: await rawPublicKey(subtle, key, 'encapsulateBits'),
        decapsulate: async (ciphertext) =>
          new Uint8Array(await decapsulateBits(MLKEM, key, ciphertext)),
      }
    },
    encapsulate: async (publicKey) => {
      const key = await subtle.importKey('raw-public', publicKey, MLKEM, false, ['encapsulateBits'])
      const { sharedKey, ciphertext } = await subtle.encapsulateBits(MLKEM, key)
      return { ciphertext: new Uint8Array(ciphertext), secret: new Uint8Array(sharedKey) }
    },
  }
}

/** Returns X-Wing with the platform's ML-KEM if it has one, and otherwise with noble's. */
export async function chooseMixedKem(
  subtle: Subtle,
  { supports, random }: SuiteOptions,
): Promise<Kem> {
  const tryNative = () => nativeMlKem(subtle).keyPair(new Uint8Array(ML_KEM_SEED_BYTES))
  const isNative = await createProbes(subtle, supports).hasNew(MLKEM, tryNative)

  return mixedKem(subtle, isNative ? nativeMlKem(subtle) : pureMlKem(random), random)
}

/** Returns X-Wing, built from the given ML-KEM and the platform's X25519. */
export function mixedKem(subtle: Subtle, mlKem: MlKem, random: Suite['random']): Kem {
  return {
    keyPair: async (seed) => {
      const seeds = expandKemSeed(seed)
      const mlKemPair = await mlKem.keyPair(seeds.mlKem)
      const x25519Pair = await importX25519Key(subtle, seeds.x25519)

      return {
        publicKey: concat([mlKemPair.publicKey, x25519Pair.publicKey]),
        decapsulate: async (ciphertext) => {
          if (ciphertext.length !== SIZES.kemCiphertext) {
            return undefined
          }

          const mlKemCiphertext = ciphertext.subarray(0, ML_KEM_CIPHERTEXT_BYTES)
          const x25519Ciphertext = ciphertext.subarray(ML_KEM_CIPHERTEXT_BYTES)

          const mlKemSecret = await mlKemPair.decapsulate(mlKemCiphertext)
          const x25519Secret = await deriveX25519Secret(subtle, x25519Pair.key, x25519Ciphertext)
          if (x25519Secret === undefined) {
            return undefined
          }

          return combineKem(mlKemSecret, x25519Secret, x25519Ciphertext, x25519Pair.publicKey)
        },
      }
    },

    encapsulate: async (publicKey) => {
      if (publicKey.length !== SIZES.kemPublicKey) {
        return undefined
      }

      const mlKemPublicKey = publicKey.subarray(0, ML_KEM_PUBLIC_KEY_BYTES)
      const x25519PublicKey = publicKey.subarray(ML_KEM_PUBLIC_KEY_BYTES)

      // ML-KEM rejects if its half of the public key is invalid.
      const encapsulated = await mlKem.encapsulate(mlKemPublicKey).catch(() => undefined)
      if (encapsulated === undefined) {
        return undefined
      }

      // We import random bytes, because WebKitGTK's `generateKey` fails whenever it draws one of
      // the keys that `importX25519Key` avoids.
      const ephemeral = await importX25519Key(subtle, random(X25519_BYTES))
      const x25519Secret = await deriveX25519Secret(subtle, ephemeral.key, x25519PublicKey)
      if (x25519Secret === undefined) {
        return undefined
      }

      return {
        ciphertext: concat([encapsulated.ciphertext, ephemeral.publicKey]),
        sharedSecret: combineKem(
          encapsulated.secret,
          x25519Secret,
          ephemeral.publicKey,
          x25519PublicKey,
        ),
      }
    },
  }
}

/**
 * The PKCS #8 header for an X25519 private key (RFC 8410). WebCrypto cannot import raw private
 * keys.
 */
const PKCS8_PREFIX = '302e020100300506032b656e04220420'

/** Imports an X25519 private key. Rejects if the platform lacks the algorithm. */
async function importX25519Key(
  subtle: Subtle,
  secret: Uint8Array,
): Promise<{ key: object; publicKey: Uint8Array }> {
  // WebKitGTK refuses a key that begins with a zero byte (2026-12, https://webkit.org/b/307095).
  // Setting the lowest bit avoids that, and X25519 ignores this bit.
  const nonZero = secret.with(0, (secret[0] as number) | 1)
  const pkcs8 = concat([fromHex(PKCS8_PREFIX), nonZero])
  const key = await subtle.importKey('pkcs8', pkcs8, 'X25519', true, ['deriveBits'])

  const jwk = await subtle.exportKey('jwk', key)
  const publicKey = 'x' in jwk && jwk.x !== undefined ? fromBase64url(jwk.x) : undefined
  if (publicKey?.length !== X25519_BYTES) {
    throw new CryptoError('the platform did not export a valid X25519 public key')
  }

  return { key, publicKey }
}

/** Returns undefined if the public key is of small order. */
async function deriveX25519Secret(
  subtle: Subtle,
  key: object,
  peerPublicKey: Uint8Array,
): Promise<Uint8Array | undefined> {
  // A platform may refuse such a key on import, or only when it is used.
  try {
    const peerKey = await subtle.importKey('raw', peerPublicKey, 'X25519', false, [])
    const algorithm = { name: 'X25519', public: peerKey }
    return new Uint8Array(await subtle.deriveBits(algorithm, key, 8 * X25519_BYTES))
  } catch {
    return undefined
  }
}
