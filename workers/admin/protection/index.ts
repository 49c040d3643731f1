// Protects the whole edge with address lists, attack detection and a cap on connections. Alerts are
// sent through the monitoring feature.

import { PROTECTION_SETTINGS } from '../../../protocol/admin/protection/limits.ts'
import { isAddressAllowed } from '../../../protocol/core/edge/settings/filter-lists.ts'
import type { EdgeContext, EdgeFeature } from '../../core/feature.ts'
import { refuse } from '../../core/refusal.ts'
import { countRequest, minProofOfWorkBits, refuseAttack } from './attacks.ts'
import { admitNewPeer } from './cap.ts'
import { protectionSettings } from './settings.ts'

export const protection: EdgeFeature = {
  name: 'protection',
  settings: PROTECTION_SETTINGS,
  filter(c) {
    // The health route is exempt, because uptime monitors can be anywhere.
    if (c.req.path === '/health') {
      return undefined
    }

    return refuseAddress(c) ?? refuseAttack(c)
  },
  onResponse: countRequest,
  minProofOfWorkBits,
  admitNewPeer,
}

function refuseAddress(c: EdgeContext): Response | undefined {
  const { ADDRESSES } = protectionSettings(c.env)
  const address = c.req.header('CF-Connecting-IP')?.trim()
  if (isAddressAllowed(ADDRESSES, address)) {
    return undefined
  }

  return refuse(
    c,
    403,
    'address-denied',
    `this edge does not serve your address (${address ?? 'unknown'})`,
  )
}
