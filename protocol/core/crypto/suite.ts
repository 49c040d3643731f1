// The interfaces of all cryptographic primitives that the protocol uses. suite-selector.ts
// chooses their implementations.

import type { Ed25519 } from './ed25519.ts'

export const ALGORITHMS = ['hash', 'aead', 'kem', 'signature'] as const
export type Algorithm = (typeof ALGORITHMS)[number]

/**
 * Where an algorithm runs: `native` in WebCrypto, or `pure` in JavaScript. Only the `kem` can be
 * `mixed`: X25519 (and ML-KEM, if available) is native, and the rest runs in JavaScript.
 */
export type Backend = 'native' | 'mixed' | 'pure'

/** Sizes in bytes. */
export const SIZES = {
  hash: 32,
  aeadKey: 32,
  nonce: 12,
  tag: 16,
  kemSeed: 32,
  kemPublicKey: 1216,
  kemCiphertext: 1120,
  sharedSecret: 32,
  signatureSeed: 32,
  mlDsaPublicKey: 1952,
  /** The public key of an identity: its kind, its Ed25519 key and its ML-DSA key. */
  signaturePublicKey: 1985,
  /** An ML-DSA signature. */
  signature: 3309,
  /** The bytes that are hashed to get a peer id. */
  idPreimage: 65,
  /** An Ed25519 signature. */
  compactSignature: 64,
} as const

/**
 * A valid seed for each algorithm, and a valid public key for Ed25519 and X25519. We use it to test
 * whether the platform supports an algorithm.
 */
export const PROBE = /* @__PURE__ */ new Uint8Array(32).fill(1)

/** SHA-256, with HMAC and HKDF based on it. */
export interface Hash {
  sha256(...parts: readonly Uint8Array[]): Promise<Uint8Array>
  hmac(key: Uint8Array, ...parts: readonly Uint8Array[]): Promise<Uint8Array>
  /** HKDF-Extract: HMAC with the salt as key. */
  extract(salt: Uint8Array, secret: Uint8Array): Promise<Uint8Array>
  expand(key: Uint8Array, info: Uint8Array, length: number): Promise<Uint8Array>
}

/** ChaCha20-Poly1305 or AES-256-GCM, with one key. */
export interface AeadKey {
  /** Returns the ciphertext followed by the tag. */
  seal(nonce: Uint8Array, aad: Uint8Array, plaintext: Uint8Array): Promise<Uint8Array>
  /** Returns undefined unless the input was sealed with the same key, nonce and associated data. */
  open(nonce: Uint8Array, aad: Uint8Array, sealed: Uint8Array): Promise<Uint8Array | undefined>
}

export interface Aead {
  key(bytes: Uint8Array): Promise<AeadKey>
}

export interface KemKeyPair {
  readonly publicKey: Uint8Array
  /**
   * Returns undefined if the ciphertext has the wrong length, or if its curve point has small
   * order. Any other ciphertext yields a secret, even if it is forged. The promise never rejects.
   */
  decapsulate(ciphertext: Uint8Array): Promise<Uint8Array | undefined>
}

/** X-Wing, the key encapsulation that combines ML-KEM-768 and X25519. */
export interface Kem {
  /** Set until its code has been downloaded. The methods wait for that, and reject if it fails. */
  readonly load?: (() => Promise<unknown>) | undefined
  keyPair(seed: Uint8Array): Promise<KemKeyPair>
  /** Returns undefined if the public key is invalid, or its curve point is of small order. */
  encapsulate(publicKey: Uint8Array): Promise<Encapsulated | undefined>
}

export interface Encapsulated {
  readonly ciphertext: Uint8Array
  readonly sharedSecret: Uint8Array
}

export interface SigningKey {
  readonly publicKey: Uint8Array
  /** A signature may be randomized. It is valid only for the context with which it was created. */
  sign(context: Uint8Array, message: Uint8Array): Promise<Uint8Array>
}

/** ML-DSA-65. */
export interface MlDsa {
  signingKey(seed: Uint8Array): Promise<SigningKey>
  verify(
    publicKey: Uint8Array,
    context: Uint8Array,
    message: Uint8Array,
    signature: Uint8Array,
  ): Promise<boolean>
}

/** An ephemeral identity lasts as long as its client. The kind is hashed into the peer id. */
export type IdentityKind = 'ephemeral' | 'persistent'

export interface IdentityKey extends SigningKey {
  /** The bytes from which the peer id is hashed. Others need them to verify compact signatures. */
  readonly preimage: Uint8Array
  /** Signs with Ed25519. The signature has only 64 bytes, but it is not post-quantum. */
  signCompact(context: Uint8Array, message: Uint8Array): Promise<Uint8Array>
}

/**
 * Signs and verifies for identities: with ML-DSA for a persistent one, and with Ed25519 for an
 * ephemeral one. A signature is valid only for the whole public key, so nobody can combine it with
 * a key of their own. If ML-DSA cannot be downloaded, `verify` rejects instead of returning false.
 */
export interface Signatures extends MlDsa {
  /** The default kind is `persistent`. */
  signingKey(seed: Uint8Array, kind?: IdentityKind): Promise<IdentityKey>
}

export interface Suite {
  readonly hash: Hash
  /** AES-256-GCM, for messages between peers, documents and attachments. */
  readonly gcm: Aead
  /** ChaCha20-Poly1305, for HPKE, features and backups. `key` rejects if its download fails. */
  readonly aead: Aead
  readonly kem: Kem
  readonly signatures: Signatures
  readonly ed25519: Ed25519
  readonly random: (length: number) => Uint8Array
  readonly status: Readonly<Record<Algorithm, Backend>>
  /** Downloads all that the platform lacks, ahead of its first use. */
  readonly preload?: (() => Promise<unknown>) | undefined
}

/** Thrown if the platform lacks an algorithm or a key is invalid. */
export class CryptoError extends Error {
  override readonly name = 'CryptoError'
}

export function checkSize(bytes: Uint8Array, size: number): void {
  if (bytes.length !== size) {
    throw new CryptoError(`expected ${size} bytes, but got ${bytes.length}`)
  }
}
