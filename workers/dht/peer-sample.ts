// A few peers of a network, for clients that look for other edges and peers. Only peers that published an
// announcement are in it, from as many regions as possible.

import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { peerIdText } from '../../protocol/core/identity/peer-id.ts'
import {
  BOOTSTRAP_PEERS_AGE_MS,
  BOOTSTRAP_PEERS_MAX,
  BOOTSTRAP_PEERS_NETWORKS,
  DHT_CLOSEST_MAX,
} from '../../protocol/dht/limits.ts'
import { tryDecodeAnnouncement } from '../../protocol/dht/records/announcement.ts'
import { readRecord } from '../../protocol/dht/records/record.ts'
import type { ShardAnswer } from '../../protocol/dht/types.ts'
import { accessMode } from '../core/access/authorization.ts'
import type { EdgeContext, EdgeFeature } from '../core/feature.ts'
import {
  base64url,
  described,
  list,
  object,
  only,
  optional,
  peerId,
  type TypeOf,
  text,
} from '../core/schema.ts'
import { askShards } from './shard-client.ts'

const Peer = object({ id: peerId, region: text(), record: base64url })
type SampledPeer = TypeOf<typeof Peer>

interface Known {
  readonly atMs: number
  readonly peers: readonly SampledPeer[]
}

/** By network. An isolate asks the shards once in a while, however many clients ask it. */
const known = new Map<string, Known>()

export const peerSample: NonNullable<EdgeFeature['bootstrap']> = {
  query: { peers: described('Adds a few peers that announced themselves', only('1')) },
  fields: {
    peers: optional(described('If asked for with `peers=1`, and the edge is open', list(Peer))),
  },
  answer: async (c) =>
    c.req.query('peers') === '1' && accessMode(c) === 'open' ? { peers: await samplePeers(c) } : {},
}

async function samplePeers(c: EdgeContext): Promise<SampledPeer[]> {
  const network = c.get('network')
  const nowMs = Date.now()
  let sample = known.get(network)
  if (sample === undefined || nowMs - sample.atMs > BOOTSTRAP_PEERS_AGE_MS) {
    // Meanwhile, other requests get the old sample.
    if (sample !== undefined) keep(network, { ...sample, atMs: nowMs })
    const target = crypto.getRandomValues(new Uint8Array(32))
    const [answer] = await askShards(c, [{ kind: 'closest', target, limit: DHT_CLOSEST_MAX }])
    sample = { atMs: nowMs, peers: peersIn(answer) }
    keep(network, sample)
  }
  return diverse(sample.peers, BOOTSTRAP_PEERS_MAX)
}

function keep(network: string, sample: Known): void {
  known.delete(network)
  known.set(network, sample)
  const [oldest] = known.keys()
  if (known.size > BOOTSTRAP_PEERS_NETWORKS && oldest !== undefined) known.delete(oldest)
}

function peersIn(answer: ShardAnswer | undefined): readonly SampledPeer[] {
  if (answer?.kind !== 'closest') return []
  return answer.records.flatMap(({ key, bytes, region }) => {
    const record = readRecord(bytes)
    const announcement = record !== undefined && 'value' in record && tryDecodeAnnouncement(record.value)
    return announcement
      ? [{ id: peerIdText(key), region: region ?? announcement.region, record: toBase64url(bytes) }]
      : []
  })
}

/** Returns up to `most` peers. Regions take turns. Within a region, the choice is random. */
export function diverse(
  peers: readonly SampledPeer[],
  most: number,
  random: () => number = Math.random,
): SampledPeer[] {
  const shuffled = peers
    .map((peer) => ({ peer, at: random() }))
    .sort((one, other) => one.at - other.at)
    .map(({ peer }) => peer)
  const seen = new Map<string, number>()
  const turnOf = ({ region }: SampledPeer) => {
    const turn = seen.get(region) ?? 0
    seen.set(region, turn + 1)
    return turn
  }
  const turns = shuffled.map((peer) => ({ peer, turn: turnOf(peer) }))
  return turns
    .sort((one, other) => one.turn - other.turn)
    .slice(0, most)
    .map(({ peer }) => peer)
}
