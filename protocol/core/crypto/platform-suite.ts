// The suite of the edge: the platform's hash and signatures only. It does not import suite-selector.ts, because a bundler would add lattice
// code in JavaScript to the Worker. One signature with it takes longer than a free Worker may run.

import { answersHash, answersSignatures } from './self-test.ts'
import type { Subtle } from './subtle-crypto.ts'
import { CryptoError, type Suite } from './suite.ts'
import { nativeHash, nativeSignatures } from './webcrypto.ts'

export type PlatformSuite = Pick<Suite, 'hash' | 'signatures'>

/** Rejects with a CryptoError if the platform lacks an algorithm, or gives a wrong answer. */
export async function platformSuite(subtle: Subtle): Promise<PlatformSuite> {
  const suite = { hash: nativeHash(subtle), signatures: nativeSignatures(subtle) }
  const right = await Promise.all([answersHash(suite.hash), answersSignatures(suite.signatures)]).catch(
    () => [false],
  )
  if (right.includes(false))
    throw new CryptoError('this platform has no working native SHA-256 and ML-DSA-65')
  return suite
}
