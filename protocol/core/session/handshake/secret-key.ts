// An ephemeral X-Wing key pair and its seed, which is erased after use.

import { type KemKeyPair, SIZES, type Suite } from '../../crypto/suite.ts'

export interface SecretKey {
  readonly pair: KemKeyPair
  readonly seed: Uint8Array
}

export async function secretKey(suite: Suite): Promise<SecretKey> {
  const seed = suite.random(SIZES.kemSeed)
  return { seed, pair: await suite.kem.keyPair(seed) }
}
