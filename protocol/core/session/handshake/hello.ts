// The start of a handshake. A page's first script needs it to join, and none of the rest.

import { type KemKeyPair, SIZES, type Suite } from '../../crypto/suite.ts'
import { RANDOM_BYTES, writeM1 } from './header.ts'

export interface SecretKey {
  readonly pair: KemKeyPair
  readonly seed: Uint8Array
}

export async function secretKey(suite: Suite): Promise<SecretKey> {
  const seed = suite.random(SIZES.kemSeed)
  return { seed, pair: await suite.kem.keyPair(seed) }
}

/**
 * The first handshake message (M1) together with its secret key. M1 does not depend on the
 * recipient, so a client can send it to a whole room when it joins, and every member can answer at
 * once. Each answer produces a separate set of keys.
 */
export interface Hello {
  readonly m1: Uint8Array
  readonly secret: SecretKey
}

export async function makeHello(suite: Suite): Promise<Hello> {
  const secret = await secretKey(suite)
  return { m1: writeM1(suite.random(RANDOM_BYTES), secret.pair.publicKey), secret }
}
