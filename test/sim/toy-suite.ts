// An insecure replacement for cryptography. It has every function of a suite, with the right sizes,
// but uses a single hash. It hides nothing, and anyone can forge its signatures. It is fast enough
// to run a hundred thousand schedules with real cryptography. Those schedules are also
// reproducible, because the suite does all its work synchronously. Only simulations may import it.

import { hash } from 'node:crypto'
import { concat, equalBytes, utf8 } from '../../protocol/core/base/formats/bytes.ts'
import type { Ed25519 } from '../../protocol/core/crypto/ed25519.ts'
import { identitySignatures } from '../../protocol/core/crypto/identity-keys.ts'
import {
  type AeadKey,
  type Hash,
  type KemKeyPair,
  type MlDsa,
  SIZES,
  type SigningKey,
  type Suite,
} from '../../protocol/core/crypto/suite.ts'

// These prefixes keep the different uses of the hash apart.
const KEM = utf8('toy kem')
const SIGN = utf8('toy signature')
const SEAL = utf8('toy seal')
const MAC = utf8('toy mac')

const toyHash: Hash = {
  sha256: async (...parts) => sha256(parts),
  hmac: async (key, ...parts) => mac(key, parts),
  extract: async (salt, secret) => mac(salt, [secret]),
  expand: async (key, info, length) => expand(key, info, length),
}

const toyMlDsa: MlDsa = {
  signingKey: async (seed) => signingKey(seed),
  verify: async (publicKey, context, message, signature) =>
    equalBytes(signature, sign(publicKey, context, message)),
}

const toyEd25519: Ed25519 = {
  async signingKey(seed) {
    const publicKey = sha256([SIGN, seed])
    return { publicKey, sign: async (bytes) => signCompact(publicKey, bytes) }
  },
  verify: async (publicKey, signature, bytes) =>
    equalBytes(signature, signCompact(publicKey, bytes)),
}

/** Returns a suite that is deterministic if `random` is. */
export function toySuite(random: (length: number) => Uint8Array): Suite {
  return {
    hash: toyHash,
    gcm: { key: async (bytes) => aeadKey(bytes.slice()) },
    aead: { key: async (bytes) => aeadKey(bytes.slice()) },
    kem: {
      keyPair: async (seed) => kemKeyPair(seed),
      encapsulate: async (publicKey) => {
        const ciphertext = padWithZeros(random(32), SIZES.kemCiphertext)
        return { ciphertext, sharedSecret: sha256([KEM, publicKey, ciphertext]) }
      },
    },
    signatures: identitySignatures(toyHash, toyMlDsa, toyEd25519),
    ed25519: toyEd25519,
    random,
    status: { hash: 'pure', aead: 'pure', kem: 'pure', signature: 'pure' },
  }
}

function kemKeyPair(seed: Uint8Array): KemKeyPair {
  const publicKey = padWithZeros(sha256([KEM, seed]), SIZES.kemPublicKey)
  return {
    publicKey,
    decapsulate: async (ciphertext) =>
      ciphertext.length === SIZES.kemCiphertext ? sha256([KEM, publicKey, ciphertext]) : undefined,
  }
}

function signingKey(seed: Uint8Array): SigningKey {
  const publicKey = padWithZeros(sha256([SIGN, seed]), SIZES.mlDsaPublicKey)
  return { publicKey, sign: async (context, message) => sign(publicKey, context, message) }
}

function sign(publicKey: Uint8Array, context: Uint8Array, message: Uint8Array): Uint8Array {
  return padWithZeros(sha256([SIGN, publicKey, context, message]), SIZES.signature)
}

function signCompact(publicKey: Uint8Array, bytes: Uint8Array): Uint8Array {
  return padWithZeros(sha256([SIGN, publicKey, bytes]), SIZES.compactSignature)
}

/**
 * Leaves the plaintext readable, and appends a tag. Opening fails if the key, the nonce or any data
 * differs.
 */
function aeadKey(key: Uint8Array): AeadKey {
  const tag = (nonce: Uint8Array, aad: Uint8Array, text: Uint8Array) =>
    sha256([SEAL, key, nonce, Uint8Array.of(aad.length), aad, text]).subarray(0, SIZES.tag)

  return {
    seal: async (nonce, aad, plaintext) => {
      const sealed = new Uint8Array(plaintext.length + SIZES.tag)
      sealed.set(plaintext)
      sealed.set(tag(nonce, aad, plaintext), plaintext.length)

      return sealed
    },
    open: async (nonce, aad, sealed) => {
      if (sealed.length < SIZES.tag) {
        return undefined
      }

      const plaintext = sealed.slice(0, sealed.length - SIZES.tag)
      const isAuthentic = equalBytes(tag(nonce, aad, plaintext), sealed.subarray(plaintext.length))
      return isAuthentic ? plaintext : undefined
    },
  }
}

function expand(key: Uint8Array, info: Uint8Array, length: number): Uint8Array {
  const bytes = new Uint8Array(length)
  for (let offset = 0; offset < length; offset += SIZES.hash) {
    const block = mac(key, [info, Uint8Array.of(offset / SIZES.hash)])
    bytes.set(block.subarray(0, length - offset), offset)
  }

  return bytes
}

function mac(key: Uint8Array, parts: readonly Uint8Array[]): Uint8Array {
  return sha256([MAC, key, ...parts])
}

function sha256(parts: readonly Uint8Array[]): Uint8Array<ArrayBuffer> {
  return new Uint8Array(hash('sha256', concat(parts), 'buffer'))
}

function padWithZeros(bytes: Uint8Array, length: number): Uint8Array {
  const whole = new Uint8Array(length)
  whole.set(bytes)
  return whole
}
