// Derives what a user's first device would publish in the directory. The application's server uses
// this to add users before their first login (server/), and no page ever loads it.

import type { PeerId } from '../protocol/core/identity/peer-id.ts'
import { FEATURE_KEY_LABEL, identityFromRoot } from '../protocol/core/identity/root-key.ts'
import { featureSecret } from './core/identity/feature-secret.ts'
import { openSuite, withSession } from './core/identity/identity.ts'
import { rootFromSecret } from './core/identity/identity-secret.ts'
import { SEALING_SEED_USE, signSealingKey } from './users/index.ts'

/** Resolves to the peer id and the signed public keys that belong to an identity secret. */
export async function publicIdentityOf(
  secret: string,
  network: string,
): Promise<{ id: PeerId; keys: string }> {
  const suite = await openSuite()
  const root = await rootFromSecret(suite.hash, () => secret)
  const { id, key } = await withSession(suite, await identityFromRoot(suite, root))

  const featureKey = await suite.hash.hmac(root, FEATURE_KEY_LABEL)
  const purpose = { feature: 'users', network, use: SEALING_SEED_USE }
  const sealingKeys = await suite.kem.keyPair(await featureSecret(suite, featureKey, purpose))

  return { id, keys: await signSealingKey(key, sealingKeys.publicKey) }
}
