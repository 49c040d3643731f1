// Peers on the blacklist of the edge under test.

import { env } from 'cloudflare:workers'
import type { Blacklist } from '../../durable-objects/blacklist/index.ts'
import { peerIdText } from '../../protocol/core/peer-id.ts'
import { registryObjectName, registryOf } from '../../protocol/core/registries.ts'
import { asAdmin } from '../support/edge/admin.ts'

const blacklists = (env as unknown as { readonly BLACKLISTS: DurableObjectNamespace<Blacklist> }).BLACKLISTS

export const lists = (peer: Uint8Array, network: string, more: object = {}) =>
  asAdmin('POST', '/network/blacklist', { network, id: peerIdText(peer), reason: 'admin', ...more })

export const listingOf = (peer: Uint8Array, network = 'default') =>
  blacklists.getByName(registryObjectName(network, registryOf(peer))).listing(peer)

export const unlists = (peer: Uint8Array, network: string) =>
  asAdmin('DELETE', `/network/blacklist/${peerIdText(peer)}?network=${network}`)
