// Builds the X-Wing key encapsulation from its two components, for platforms that have no native
// X-Wing. X25519 comes from WebCrypto, which is twenty times faster than JavaScript. ML-KEM comes
// from WebCrypto or noble.

import { concat } from '../base/bytes.ts'
import { fromBase64url } from '../base/encoding.ts'
import { combineKem, expandKemSeed, type Lattice } from './noble.ts'
import type { Subtle } from './subtle-crypto.ts'
import { CryptoError, type Kem, SIZES, type Suite } from './suite.ts'
import { rawPublicKey } from './webcrypto.ts'

const LATTICE_PUBLIC = 1184
const LATTICE_CIPHERTEXT = 1088
const CURVE_BYTES = 32

const MLKEM = 'ML-KEM-768'

export function nativeLattice(subtle: Subtle): Lattice {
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

export function mixedKem(subtle: Subtle, mlkem: Lattice, random: Suite['random']): Kem {
  return {
    keyPair: async (seed) => {
      const seeds = expandKemSeed(seed)
      const half = await mlkem.keyPair(seeds.lattice)
      const curve = await curveKey(subtle, seeds.curve)

      return {
        publicKey: concat([half.publicKey, curve.publicKey]),
        decapsulate: async (ciphertext) => {
          if (ciphertext.length !== SIZES.kemCiphertext) {
            return undefined
          }

          const theirs = ciphertext.subarray(LATTICE_CIPHERTEXT)
          const secret = await half.decapsulate(ciphertext.subarray(0, LATTICE_CIPHERTEXT))
          const agreed = await agree(subtle, curve.key, theirs)

          return agreed && combineKem(secret, agreed, theirs, curve.publicKey)
        },
      }
    },
    encapsulate: async (publicKey) => {
      if (publicKey.length !== SIZES.kemPublicKey) {
        return undefined
      }

      const theirs = publicKey.subarray(LATTICE_PUBLIC)
      try {
        const { ciphertext, secret } = await mlkem.encapsulate(
          publicKey.subarray(0, LATTICE_PUBLIC),
        )

        // In WebKitGTK, `generateKey` fails whenever it draws one of the keys that `curveKey`
        // avoids.
        const { key, publicKey: ours } = await curveKey(subtle, random(CURVE_BYTES))
        const agreed = await agree(subtle, key, theirs)
        if (agreed === undefined) {
          return undefined
        }

        return {
          ciphertext: concat([ciphertext, ours]),
          sharedSecret: combineKem(secret, agreed, ours, theirs),
        }
      } catch {
        return undefined
      }
    },
  }
}

/**
 * The PKCS #8 header for an X25519 private key (RFC 8410). WebCrypto cannot import raw private
 * keys.
 */
const PKCS8_X25519 = Uint8Array.of(
  0x30,
  0x2e,
  2,
  1,
  0,
  0x30,
  5,
  6,
  3,
  0x2b,
  0x65,
  0x6e,
  4,
  0x22,
  4,
  0x20,
)

/** Imports an X25519 private key. Rejects if the platform lacks the algorithm. */
export async function curveKey(
  subtle: Subtle,
  secret: Uint8Array,
): Promise<{ key: object; publicKey: Uint8Array }> {
  // WebKitGTK refuses a key that begins with a zero byte (2026-12, https://webkit.org/b/307095).
  // Setting the lowest bit avoids that, and X25519 ignores this bit.
  const nonZero = secret.with(0, (secret[0] as number) | 1)
  const key = await subtle.importKey('pkcs8', concat([PKCS8_X25519, nonZero]), 'X25519', true, [
    'deriveBits',
  ])
  const jwk = await subtle.exportKey('jwk', key)
  const publicKey = 'x' in jwk && jwk.x !== undefined ? fromBase64url(jwk.x) : undefined
  if (publicKey?.length !== CURVE_BYTES) {
    throw new CryptoError('the platform did not export a valid X25519 public key')
  }

  return { key, publicKey }
}

/** Returns undefined if the public key is of small order. */
async function agree(
  subtle: Subtle,
  key: object,
  theirs: Uint8Array,
): Promise<Uint8Array | undefined> {
  const their = await subtle.importKey('raw', theirs, 'X25519', false, [])
  return subtle.deriveBits({ name: 'X25519', public: their }, key, 8 * CURVE_BYTES).then(
    (bits) => new Uint8Array(bits),
    () => undefined,
  )
}
