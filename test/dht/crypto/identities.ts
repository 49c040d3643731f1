// Numbered identities, which are the same in every run.

import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import { identityFromSeed, type Signer } from '../../../protocol/core/identity/keys.ts'

export function identityNo(suite: Suite, number: number): Promise<Signer> {
  return identityFromSeed(suite, new Uint8Array(32).fill(number))
}
