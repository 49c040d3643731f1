// Ed25519, for messages that are too small and too frequent for an ML-DSA signature of 3,309 bytes.
// It is not post-quantum, so it never signs anything that must last.

import { concat } from '../base/formats/bytes.ts'
import { fromBase64url, fromHex } from '../base/formats/encoding.ts'
import type { Subtle, SubtleKey } from './subtle-crypto.ts'

/** WebCrypto imports an Ed25519 seed only as PKCS #8 (RFC 8410). */
const PKCS8_PREFIX = '302e020100300506032b657004220420'

export interface Ed25519Key {
  readonly publicKey: Uint8Array
  sign(bytes: Uint8Array): Promise<Uint8Array>
}

export interface Ed25519 {
  signingKey(seed: Uint8Array): Promise<Ed25519Key>
  /** May reject if the key or the signature is malformed. */
  verify(publicKey: Uint8Array, signature: Uint8Array, signed: Uint8Array): Promise<boolean>
}

export function nativeEd25519(subtle: Subtle): Ed25519 {
  // A caller that passes the same array again is spared the import.
  const importedKeys = new WeakMap<Uint8Array, Promise<SubtleKey>>()

  return {
    async signingKey(seed) {
      const pkcs8 = concat([fromHex(PKCS8_PREFIX), seed])
      const key = await subtle.importKey('pkcs8', pkcs8, 'Ed25519', true, ['sign'])
      pkcs8.fill(0)

      // The JWK of a private key has the public key in `x`.
      const { x } = (await subtle.exportKey('jwk', key)) as { readonly x: string }
      return {
        publicKey: fromBase64url(x) as Uint8Array,
        sign: async (bytes) => new Uint8Array(await subtle.sign('Ed25519', key, bytes)),
      }
    },

    async verify(publicKey, signature, signed) {
      const key =
        importedKeys.get(publicKey) ??
        subtle.importKey('raw', publicKey, 'Ed25519', false, ['verify'])
      importedKeys.set(publicKey, key)
      return subtle.verify('Ed25519', await key, signature, signed)
    },
  }
}
