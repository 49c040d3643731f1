// Ed25519 in JavaScript, for pages on plain HTTP and browsers that lack the algorithm. Other
// clients never load this file.

import { ed25519 } from '@noble/curves/ed25519.js'
import { bytesToNumberLE } from '@noble/curves/utils.js'
import { sha512 } from '@noble/hashes/sha2.js'
import { concat, equalBytes } from '../base/bytes.ts'
import type { Ed25519 } from './ed25519.ts'

const { Point } = ed25519
const POINT_BYTES = 32

export const pureEd25519: Ed25519 = {
  async signingKey(seed) {
    // The caller may erase its seed.
    const secretKey = seed.slice()
    return {
      publicKey: ed25519.getPublicKey(secretKey),
      sign: async (bytes) => ed25519.sign(bytes, secretKey),
    }
  },

  // RFC 8032 (section 5.1.7) allows two verification equations. WebCrypto uses the one without the
  // cofactor, and noble's `verify` uses the other, which accepts more. A publisher could exploit
  // that with a message that we forward and our neighbours hold against us as forged.
  async verify(publicKey, signature, signed) {
    const r = signature.subarray(0, POINT_BYTES)
    const s = bytesToNumberLE(signature.subarray(POINT_BYTES))
    const digest = sha512(concat([r, publicKey, signed]))
    const k = Point.Fn.create(bytesToNumberLE(digest))

    // The signature is valid if R = [s]B - [k]A, where B is the base point and A the public key.
    const sB = Point.BASE.multiplyUnsafe(s)
    const kA = Point.fromBytes(publicKey).multiplyUnsafe(k)
    return equalBytes(sB.subtract(kA).toBytes(), r)
  },
}
