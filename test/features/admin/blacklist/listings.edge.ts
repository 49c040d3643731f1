// Helpers for working with the blacklist of the edge under test.

import { env } from 'cloudflare:workers'
import { peerIdText } from '../../../../protocol/core/identity/peer-id.ts'
import { blacklistClient } from '../../../../protocol/features/admin/blacklist/blacklist-cache.ts'
import { asAdmin } from '../../../support/edge/admin.ts'

export const banPeer = (peer: Uint8Array, network: string, more: object = {}) =>
  asAdmin('POST', '/network/blacklist', { network, id: peerIdText(peer), reason: 'admin', ...more })

export const findListing = (peer: Uint8Array, network = 'default') =>
  blacklistClient(env as never, network).findBan(peer)

export const unbanPeer = (peer: Uint8Array, network: string) =>
  asAdmin('DELETE', `/network/blacklist/${peerIdText(peer)}?network=${network}`)
