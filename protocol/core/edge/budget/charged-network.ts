// Decides whose budgets pay for what is written in a network.

import { isClosedEdge } from '../../admission/fingerprint.ts'
import { DEFAULT_NETWORK } from '../../base/names.ts'

/**
 * On a closed edge, each network pays for itself. On an open one, anyone can write in any network,
 * so separate budgets would protect nobody, and a pattern in NETWORKS would let strangers invent as
 * many as they like. There, all networks share the budgets of the default one.
 */
export function chargedNetwork(env: object, network: string): string {
  return isClosedEdge(env) ? network : DEFAULT_NETWORK
}
