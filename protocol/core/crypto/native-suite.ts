// The suite of a platform that has every algorithm. Other platforms load suite-selector.ts.

import type { Subtle } from './subtle-crypto.ts'
import type { Suite } from './suite.ts'
import { nativeAead, nativeHash, nativeKem, nativeSignatures } from './webcrypto.ts'

/** Rejects if the platform lacks an algorithm. */
export async function nativeSuite(subtle: Subtle, random: Suite['random']): Promise<Suite> {
  const [aead, kem, signatures] = [nativeAead(subtle), nativeKem(subtle), nativeSignatures(subtle)]
  const probe = new Uint8Array(32) // Any 32 bytes make a key of each algorithm.
  await Promise.all([aead.key(probe), kem.keyPair(probe), signatures.signingKey(probe)])
  const status = { hash: 'native', aead: 'native', kem: 'native', signature: 'native' } as const
  return { hash: nativeHash(subtle), aead, kem, signatures, random, status }
}
