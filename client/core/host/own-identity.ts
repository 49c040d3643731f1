// Builds `host.self`, the view of the client's identity that a feature gets. It leaves out the
// core's secrets, and its key refuses to sign in the core's signature contexts, so that a feature
// cannot sign a link's keys or a request for admission to the edge.

import { equalBytes } from '../../../protocol/core/base/bytes.ts'
import { CONTEXTS } from '../../../protocol/core/crypto/contexts.ts'
import type { ClientParts } from '../client-parts.ts'
import { featureSecret } from '../identity/feature-secret.ts'
import type { Identity } from '../identity/identity.ts'
import type { FeatureIdentity } from './feature-host.ts'

export function toFeatureIdentity(
  { suite, network, isPersistent }: ClientParts,
  identity: Identity,
  feature: string,
): FeatureIdentity {
  const { sessionSecret, connectionKey, featureKey, key, ...publicFields } = identity

  // An ephemeral identity has no feature key, and its secrets need not outlive the client.
  const rootSecret = featureKey ?? suite.random(32)

  return {
    ...publicFields,
    network,
    isPersistent,
    key: {
      publicKey: key.publicKey,
      preimage: key.preimage,
      sign: async (context, message) => {
        throwIfReserved(context)
        return key.sign(context, message)
      },
      signCompact: async (context, message) => {
        throwIfReserved(context)
        return key.signCompact(context, message)
      },
    },
    secret: (use) => featureSecret(suite, rootSecret, { feature, network, use }),
  }
}

function throwIfReserved(context: Uint8Array): void {
  if (Object.values(CONTEXTS).some((reserved) => equalBytes(reserved, context))) {
    throw new RangeError(
      'sign: this context is reserved for the core; define a separate context for the feature',
    )
  }
}
