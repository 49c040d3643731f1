// Derives an identity from its secret, without a client and without storing anything. The
// application's server uses this (server/), and no page ever loads it.

import { FEATURE_KEY_LABEL, identityFromRoot } from '../../../protocol/core/identity/root-key.ts'
import { featureSecret } from './feature-secret.ts'
import { withSession } from './identity.ts'
import { rootFromSecret } from './identity-secret.ts'
import { openSuite } from './open-suite.ts'

type Purpose = Parameters<typeof featureSecret>[2]

/** Resolves to the identity's id and signing key, and to its KEM key pair for one purpose. */
export async function deriveIdentity(secret: string, purpose: Purpose) {
  const suite = await openSuite()
  const root = await rootFromSecret(suite.hash, () => secret)
  const identity = await identityFromRoot(suite, root)
  const { id, key } = await withSession(suite, identity)

  const featureKey = await suite.hash.hmac(root, FEATURE_KEY_LABEL)
  const kemSeed = await featureSecret(suite, featureKey, purpose)
  const kemKeys = await suite.kem.keyPair(kemSeed)

  return { id, key, kemKeys }
}
