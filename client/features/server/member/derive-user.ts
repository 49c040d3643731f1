// Derives what a user's first device would publish in the directory, so that the application's
// server can add users before their first login.

import type { PeerId } from '../../../../protocol/core/identity/peer-id.ts'
import { deriveIdentity } from '../../../core/identity/derive-identity.ts'
import { encodeKeyRecord, SEALING_SEED_LABEL } from '../../users/index.ts'

/** Resolves to the peer id and the signed public keys that belong to an identity secret. */
export async function derivePublicIdentity(
  secret: string,
  network: string,
): Promise<{ id: PeerId; keys: string }> {
  const purpose = { feature: 'users', network, use: SEALING_SEED_LABEL }
  const { id, key, kemKeys } = await deriveIdentity(secret, purpose)

  return { id, keys: await encodeKeyRecord(key, kemKeys.publicKey) }
}
