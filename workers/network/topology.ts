// The topology of a network: its peers and the links between them, up to a limit. Also finds a single peer.

import { peerIdText } from '../../protocol/core/peer-id.ts'
import { parsePeerId } from '../../protocol/core/peer-id-parser.ts'
import { TOPOLOGY_PEERS, TOPOLOGY_PEERS_MAX } from '../../protocol/network/limits.ts'
import { idAt, NATIVE, regionName, unpackLink } from '../../protocol/network/room-summary.ts'
import { mergeTopologies, type TopologyPart } from '../../protocol/network/topology.ts'
import { blacklistOf, Listing } from '../blacklist/index.ts'
import { isViewOpen, refuseUnlessAdmin } from '../core/admin-token.ts'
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
import { partial, region, rttMs } from './health.ts'
import { askRegistries, soon } from './registries.ts'

export const WHO_SEES = `Callers with the ADMIN_TOKEN see peers, rooms and links, and so does everybody if NETWORK_VIEW is \`open\`. Others see
only totals, as in GET /network/health. A wrong token is refused.`

/** Returns true if the caller may see single peers. Even without ids, their times of joining would identify them. */
export async function maySeePeers(c: EdgeContext): Promise<boolean | Response> {
  if (isViewOpen(c)) return true
  if (c.req.header('Authorization') === undefined) return false
  return (await refuseUnlessAdmin(c)) ?? true
}

export function peerIdsOf({ ids, peerRooms }: TopologyPart): readonly string[] {
  return peerRooms.map((_, at) => peerIdText(idAt(ids, at)))
}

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
    access: 'public',
    description: WHO_SEES,
    query: {
      network: networkName,
      limit: described(
        'Peers at most. Of more, a fair sample is shown',
        integer({ minimum: 1, maximum: TOPOLOGY_PEERS_MAX, default: TOPOLOGY_PEERS }),
      ),
    },
    answers: { 200: json('As rooms reported them lately', Topology) },
    errors: { 401: ['admin-missing'], 403: ['admin-wrong'], 501: ['admin-off'] },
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
  partial: false,
  peers: [],
  rooms: [],
  links: [],
} as const

async function networkTopology(c: EdgeContext): Promise<Response> {
  const [network, atMs] = [c.get('network'), Date.now()]
  const maySee = await maySeePeers(c)
  if (maySee instanceof Response) return maySee
  const limit = Number(c.req.query('limit') ?? TOPOLOGY_PEERS)
  const picture = maySee ? topologyBody(await askTopology(c, limit)) : RESTRICTED
  const body: TypeOf<typeof Topology> = { network, atMs, ...picture }
  return c.json(body, 200, NO_STORE)
}

async function networkPeer(c: EdgeContext): Promise<Response> {
  const network = c.get('network')
  const id = c.req.param('id') ?? ''
  const peer = parsePeerId(id)
  const [{ answers, missing }, listed] = await Promise.all([
    askRegistries(c, network, (registry) => registry.peer(peer)),
    soon(() => blacklistOf(c, network).listing(peer)),
  ])
  const places = answers.flat()
  if (places.length === 0 && listed?.value === undefined)
    return refuse(c, 404, 'no-such-peer', 'no room reported this peer lately')
  const body: TypeOf<typeof Peer> = {
    network,
    id,
    partial: missing > 0 || listed === undefined,
    seenAtMs: places.length === 0 ? null : Math.max(...places.map(({ seenAtMs }) => seenAtMs)),
    region: places.find(({ region }) => region !== 'unknown')?.region ?? 'unknown',
    native: places.find(({ native }) => native !== null)?.native ?? null,
    rooms: places.map(({ room, sinceMs }) => ({ name: room, sinceMs })),
    links: places.flatMap(({ links }) =>
      links.map(({ peer, ...link }) => ({ peer: peerIdText(peer), ...link })),
    ),
    blacklisted: listed?.value ?? null,
  }
  return c.json(body, 200, NO_STORE)
}

interface Picture {
  readonly topology: TopologyPart
  readonly missing: number
}

async function askTopology(c: EdgeContext, limit: number): Promise<Picture> {
  const { answers, missing } = await askRegistries(c, c.get('network'), (registry) =>
    registry.topology(limit),
  )
  return { topology: mergeTopologies(answers, limit), missing }
}

function topologyBody({ topology, missing }: Picture): Omit<TypeOf<typeof Topology>, 'network' | 'atMs'> {
  const { regions, sinceMs, native, peerRooms, rooms, links, truncated } = topology
  return {
    truncated,
    partial: missing > 0,
    peers: peerIdsOf(topology).map((id, at) => ({
      id,
      region: regionName(regions[at] ?? 0),
      rooms: peerRooms[at] ?? [],
      sinceMs: sinceMs[at] ?? 0,
      ...(native[at] === NATIVE.unknown ? {} : { native: native[at] === NATIVE.yes }),
    })),
    rooms: rooms.map(({ name, members, region }, id) => ({ id, name, members, region })),
    links: Array.from({ length: links.length / 3 }, (_, at) => {
      const [a = 0, b = 0, packed = 0] = links.subarray(3 * at, 3 * at + 3)
      const { path, rttMs, oneSided } = unpackLink(packed)
      return { a, b, path, rttMs, ...(oneSided ? { oneSided } : {}) }
    }),
  }
}
