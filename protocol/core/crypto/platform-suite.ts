// The edge's cryptography. The edge needs only hashes and signatures, and uses the platform's
// implementation of both. There is deliberately no JavaScript fallback, because a single signature
// in JavaScript would exceed a Worker's CPU limit on the Free plan.

import { utf8 } from '../base/formats/bytes.ts'
import { toHex } from '../base/formats/encoding.ts'
import { nativeEd25519 } from './ed25519.ts'
import type { Subtle } from './subtle-crypto.ts'
import { CryptoError, type Hash, type MlDsa, type Suite } from './suite.ts'
import { nativeHash, nativeMlDsa, nativeSignatures } from './webcrypto.ts'

export type PlatformSuite = Pick<Suite, 'hash' | 'signatures'>

export type AdmissionSuite = PlatformSuite & Pick<Suite, 'ed25519'>

const TEST_SEED = Uint8Array.from({ length: 32 }, (_, index) => index)

/**
 * The expected results of the self-tests, computed with noble. A mismatch reveals a platform that
 * implements a different draft of an algorithm.
 */
const EXPECTED = {
  sha256: 'ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad',
  hkdf: 'f6d2fcc47cb939deafe3853a1e641a27e6924aff7a63d09cb04ccfffbe4776efdda39ae362b1346092d8',
  publicKeyStart: '48683d91978e31eb',
  publicKeyEnd: '0a051e02f2e8444f',
}

/** Rejects with a CryptoError if the platform lacks an algorithm or fails a known-answer test. */
export async function platformSuite(subtle: Subtle): Promise<AdmissionSuite> {
  const hash = nativeHash(subtle)
  const signatures = nativeSignatures(subtle)

  await Promise.all([
    assertPasses('SHA-256', passesHashTest(hash)),
    assertPasses('ML-DSA-65', passesSignatureTest(nativeMlDsa(subtle))),
  ])

  return { hash, signatures, ed25519: nativeEd25519(subtle) }
}

async function assertPasses(algorithm: string, test: Promise<boolean>): Promise<void> {
  const problem = `this platform lacks a working native implementation of ${algorithm}`
  const hasPassed = await test.catch((cause: unknown) => {
    throw new CryptoError(problem, { cause })
  })

  if (!hasPassed) {
    throw new CryptoError(problem)
  }
}

async function passesHashTest(hash: Hash): Promise<boolean> {
  const extracted = await hash.extract(utf8('salt'), utf8('secret'))
  const expanded = await hash.expand(extracted, utf8('info'), 42)
  const digest = await hash.sha256(utf8('a'), utf8('bc'))

  return toHex(digest) === EXPECTED.sha256 && toHex(expanded) === EXPECTED.hkdf
}

async function passesSignatureTest(mlDsa: MlDsa): Promise<boolean> {
  const key = await mlDsa.signingKey(TEST_SEED)
  const { publicKey } = key

  const isExpectedKey =
    toHex(publicKey.subarray(0, 8)) === EXPECTED.publicKeyStart &&
    toHex(publicKey.subarray(-8)) === EXPECTED.publicKeyEnd
  if (!isExpectedKey) {
    return false
  }

  // Signatures are randomized, so we can only check that one verifies, and only in its own context.
  const message = utf8('message')
  const signature = await key.sign(utf8('context'), message)
  const isValid = await mlDsa.verify(publicKey, utf8('context'), message, signature)
  const isValidElsewhere = await mlDsa.verify(publicKey, utf8('another'), message, signature)

  return isValid && !isValidElsewhere
}
