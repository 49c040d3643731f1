// Ed25519 and SHA-256 in JavaScript. A client loads them as a part of noble-classical.ts. They have
// their own file for readers that verify signatures but encrypt nothing.

import { ed25519 } from '@noble/curves/ed25519.js'
import { bytesToNumberLE } from '@noble/curves/utils.js'
import { expand, extract } from '@noble/hashes/hkdf.js'
import { hmac } from '@noble/hashes/hmac.js'
import { sha256, sha512 } from '@noble/hashes/sha2.js'
import { concat, equalBytes } from '../base/formats/bytes.ts'
import type { Ed25519 } from './ed25519.ts'
import type { Hash } from './suite.ts'

export const pureHash: Hash = {
  sha256: async (...parts) => sha256(concat(parts)),
  hmac: async (key, ...parts) => hmac(sha256, key, concat(parts)),
  extract: async (salt, secret) => extract(sha256, secret, salt),
  expand: async (key, info, length) => expand(sha256, key, info, length),
}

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
