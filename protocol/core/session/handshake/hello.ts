// Creates the first message of a handshake. It is separate from the rest of the handshake, because
// it is the only part that a page needs before it can join a room.

import { type KemKeyPair, SIZES, type Suite } from '../../crypto/suite.ts'
import { RANDOM_BYTES, writeM1 } from './header.ts'

/** A key pair for one key exchange. Erase `seed` as soon as the exchange is over. */
export interface SecretKey {
  readonly pair: KemKeyPair
  readonly seed: Uint8Array
}

export async function generateSecretKey(suite: Suite): Promise<SecretKey> {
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
  const secret = await generateSecretKey(suite)
  const m1 = writeM1(suite.random(RANDOM_BYTES), secret.pair.publicKey)
  return { m1, secret }
}
