// The topology of a network: its peers and the links between them, up to a limit. Also finds a single peer.

import { parsePeerId } from '../../protocol/core/identity/peer-id.ts'
import { TOPOLOGY_PEERS, TOPOLOGY_PEERS_MAX } from '../../protocol/monitoring/limits.ts'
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

const partial = described('Always false. If the metrics service does not answer, the request fails', flag)
const linkPath = oneOf(['direct', 'relay'])
const native = 'Its cryptography is that of the platform'

const Topology = object(
  {
    network: networkName,
    atMs: ms,
    truncated: described('There is more than is shown', flag),
    restricted: optional(described('The lists are empty, because they need the ADMIN_TOKEN', only(true))),
    partial,
    peers: list(
      object({
        id: peerId,
        region,
        rooms: described('Ids of rooms', list(count)),
        sinceMs: ms,
        native: optional(described(native, flag)),
      }),
    ),
    rooms: list(
      object({
        id: described('Its place in this list', count),
        name: text(),
        members: described('All of them, also those that are not shown', count),
        region: described('Of most members', region),
      }),
    ),
    links: list(
      object({
        a: described('Place of a peer in the list of peers', count),
        b: described('Place of the other peer', count),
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
    partial,
    seenAtMs: nullable(described('Null if no room reported it lately', ms)),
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
        'Peers at most. Of more, a fair sample is shown',
        integer({ minimum: 1, maximum: TOPOLOGY_PEERS_MAX, default: TOPOLOGY_PEERS }),
      ),
    },
    answers: { 200: json('As rooms reported them lately', Topology) },
    errors: ADMIN_ERRORS,
    handler: networkTopology,
  },
  'GET /network/peer/:id': {
    summary: 'Where one peer is, and with whom it is linked',
    access: 'viewer',
    path: { id: peerId },
    query: { network: networkName },
    answers: { 200: json('As rooms reported it lately, and its entry of the blacklist', Peer) },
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
  const body: TypeOf<typeof Topology> = { network, atMs, partial: false, ...topology }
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
  const body: TypeOf<typeof Peer> = { network, id, partial: false, ...found, blacklisted }
  return c.json(body, 200, NO_STORE)
}
