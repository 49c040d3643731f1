// The edge's cryptography. The edge needs only hashes and signatures, and uses the platform's
// implementation of both. There is deliberately no JavaScript fallback, because a single signature
// in JavaScript would exceed a Worker's CPU limit on the Free plan.

import { utf8 } from '../base/bytes.ts'
import { toHex } from '../base/encoding.ts'
import { nativeEd25519 } from './ed25519.ts'
import type { Subtle } from './subtle-crypto.ts'
import { CryptoError, type Hash, type MlDsa, type Suite } from './suite.ts'
import { nativeHash, nativeMlDsa, nativeSignatures } from './webcrypto.ts'

const SEED = Uint8Array.from({ length: 32 }, (_, i) => i)

async function passesHashTest(hash: Hash): Promise<boolean> {
  const prk = await hash.extract(utf8('salt'), utf8('secret'))
  const okm = await hash.expand(prk, utf8('info'), 42)
  return hex(await hash.sha256(utf8('a'), utf8('bc')), okm) === KNOWN.hash
}

async function passesSignatureTest(mlDsa: MlDsa): Promise<boolean> {
  const key = await mlDsa.signingKey(SEED)
  if (hex(key.publicKey.subarray(0, 8), key.publicKey.subarray(-8)) !== KNOWN.signature) {
    return false
  }

  const signature = await key.sign(utf8('context'), utf8('message'))
  const good = await mlDsa.verify(key.publicKey, utf8('context'), utf8('message'), signature)
  const bad = await mlDsa.verify(key.publicKey, utf8('another'), utf8('message'), signature)

  return good && !bad
}

/**
 * The expected results of the self-tests, computed with noble. A mismatch reveals a platform that
 * implements a different draft of an algorithm.
 */
const KNOWN = {
  hash: 'ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015adf6d2fcc47cb939deafe3853a1e641a27e6924aff7a63d09cb04ccfffbe4776efdda39ae362b1346092d8',
  signature: '48683d91978e31eb0a051e02f2e8444f',
}

const hex = (...parts: readonly Uint8Array[]) => parts.map(toHex).join('')

export type PlatformSuite = Pick<Suite, 'hash' | 'signatures'>

export type AdmissionSuite = PlatformSuite & Pick<Suite, 'ed25519'>

/** Rejects with a CryptoError if the platform lacks an algorithm or fails a known-answer test. */
export async function platformSuite(subtle: Subtle): Promise<AdmissionSuite> {
  const suite = { hash: nativeHash(subtle), signatures: nativeSignatures(subtle) }
  const right = await Promise.all([
    passesHashTest(suite.hash),
    passesSignatureTest(nativeMlDsa(subtle)),
  ]).catch(() => [false])
  if (right.includes(false)) {
    throw new CryptoError(
      'this platform lacks a working native implementation of SHA-256 or ML-DSA-65',
    )
  }

  return { ...suite, ed25519: nativeEd25519(subtle) }
}
