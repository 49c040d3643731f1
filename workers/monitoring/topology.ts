// The routes that return a network's topology and the details of a single peer.

import { parsePeerId } from '../../protocol/core/identity/peer-id.ts'
import { metricsService } from '../../protocol/monitoring/service.ts'
import { blacklistOf, Listing } from '../admin/blacklist/index.ts'
import type { EdgeContext, Routes } from '../core/feature.ts'
import { refuse } from '../core/refusal.ts'
import {
  count,
  described,
  flag,
  integer,
  json,
  list,
  ms,
  networkName,
  nullable,
  object,
  oneOf,
  only,
  optional,
  peerId,
  type TypeOf,
  text,
} from '../core/schema.ts'
import { region, rttMs } from './health.ts'
import { ADMIN_ERRORS, maySeePeers, shared, WHO_SEES } from './shared-reads.ts'

/**
 * Maximum `limit` of a topology request. That many peers and their links take 1.2 MB of JSON. A higher limit is refused with status 400.
 */
const TOPOLOGY_PEERS_MAX = 2_000
const TOPOLOGY_PEERS = 500

const linkPath = oneOf(['direct', 'relay'])
const native = "True if all of the peer's cryptography uses native implementations"

const Topology = object(
  {
    network: networkName,
    atMs: ms,
    truncated: described('True if some peers or links were omitted', flag),
    restricted: optional(
      described('Set if the lists are empty because they require the ADMIN_TOKEN', only(true)),
    ),
    peers: list(
      object({
        id: peerId,
        region,
        rooms: described('The ids of the rooms that the peer is in', list(count)),
        sinceMs: ms,
        native: optional(described(native, flag)),
      }),
    ),
    rooms: list(
      object({
        id: described('The index of the room in this list', count),
        name: text(),
        members: described('Number of members, including those that are not listed', count),
        region: described('The most common region among the members', region),
      }),
    ),
    links: list(
      object({
        a: described('The index of one end in `peers`', count),
        b: described('The index of the other end in `peers`', count),
        path: linkPath,
        rttMs,
        oneSided: optional(described('Only one end reported the link', only(true))),
      }),
    ),
  },
  'NetworkTopology',
)

const Peer = object(
  {
    network: networkName,
    id: peerId,
    seenAtMs: nullable(described('When a room last reported the peer, or null if none has recently', ms)),
    region,
    native: nullable(described(native, flag)),
    rooms: list(object({ name: text(), sinceMs: ms })),
    links: list(object({ peer: peerId, path: linkPath, rttMs, oneSided: flag })),
    blacklisted: nullable(Listing),
  },
  'NetworkPeer',
)

export const topologyRoutes: Routes = {
  'GET /network/topology': {
    summary: 'Peers, rooms and links of a network, up to a limit',
    access: 'viewerIfClosed',
    description: WHO_SEES,
    query: {
      network: networkName,
      limit: described(
        'Maximum number of peers. A larger network is sampled',
        integer({ minimum: 1, maximum: TOPOLOGY_PEERS_MAX, default: TOPOLOGY_PEERS }),
      ),
    },
    answers: { 200: json('The topology according to the latest reports', Topology) },
    errors: ADMIN_ERRORS,
    handler: networkTopology,
  },
  'GET /network/peer/:id': {
    summary: 'The rooms and links of one peer',
    access: 'viewer',
    path: { id: peerId },
    query: { network: networkName },
    answers: { 200: json('The peer according to the latest reports, and its blacklist entry', Peer) },
    errors: { 404: ['no-such-peer'] },
    handler: networkPeer,
  },
}

const NO_STORE = { 'Cache-Control': 'no-store' }
const RESTRICTED = {
  restricted: true,
  truncated: false,
  peers: [],
  rooms: [],
  links: [],
} as const

async function networkTopology(c: EdgeContext): Promise<Response> {
  const [network, atMs] = [c.get('network'), Date.now()]
  const maySee = await maySeePeers(c)
  if (maySee instanceof Response) return maySee
  const limit = Number(c.req.query('limit') ?? TOPOLOGY_PEERS)
  const topology = maySee ? await sharedTopology(c, limit) : RESTRICTED
  const body: TypeOf<typeof Topology> = { network, atMs, ...topology }
  return c.json(body, 200, NO_STORE)
}

export function sharedTopology(c: EdgeContext, limit: number) {
  const network = c.get('network')
  return shared(c, `topology/${limit}/${network}`, () => metricsService(c.env).topology(network, limit))
}

async function networkPeer(c: EdgeContext): Promise<Response> {
  const network = c.get('network')
  const id = c.req.param('id') ?? ''
  const peer = parsePeerId(id)
  const [found, blacklisted = null] = await Promise.all([
    metricsService(c.env).peer(network, id),
    blacklistOf(c, network).listing(peer),
  ])
  if (found.seenAtMs === null && blacklisted === null)
    return refuse(c, 404, 'no-such-peer', 'no room has reported this peer recently')
  const body: TypeOf<typeof Peer> = { network, id, ...found, blacklisted }
  return c.json(body, 200, NO_STORE)
}
