// The root of an identity that a device keeps. It can be backed up. The key that the peer signs with comes from it.
//
// Prekeys and session keys never come from the root. They must be forgotten, and the root is kept.

import { checkSize, SIZES, type Suite } from '../../crypto/suite.ts'
import { type Identity, identityFromSeed } from '../keys.ts'
import { IDENTITY_LABEL } from './labels.ts'

export const ROOT_SEED_BYTES = 32

export async function identityFromRoot(
  suite: Pick<Suite, 'hash' | 'signatures'>,
  root: Uint8Array,
): Promise<Identity> {
  checkSize(root, ROOT_SEED_BYTES)
  const seed = await suite.hash.expand(root, IDENTITY_LABEL, SIZES.signatureSeed)
  const identity = await identityFromSeed(suite, seed)
  seed.fill(0)
  return identity
}
