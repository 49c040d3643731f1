// Derives the secrets that features get from an identity.

import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import type { Suite } from '../../../protocol/core/crypto/suite.ts'

interface Purpose {
  readonly feature: string
  readonly network: string
  readonly use: string
}

export function featureSecret(
  { hash }: Suite,
  featureKey: Uint8Array,
  { feature, network, use }: Purpose,
): Promise<Uint8Array> {
  return hash.hmac(featureKey, utf8(JSON.stringify([feature, network, use])))
}
