// Adds a sample of the network's peers to /v1/bootstrap, for clients that are looking for other
// peers and edges. The sample contains only peers that have published an announcement, drawn from
// as many regions as possible. It is served only by an edge that is open to everyone.

import * as v from 'valibot'
import { BoundedMap } from '../../protocol/core/base/containers/bounded-map.ts'
import { shuffled } from '../../protocol/core/base/containers/collections.ts'
import { toBase64url } from '../../protocol/core/base/formats/encoding.ts'
import { peerIdText } from '../../protocol/core/identity/peer-id.ts'
import { KEY_BYTES } from '../../protocol/dht/key-space.ts'
import {
  BOOTSTRAP_PEERS_CACHE_MS,
  BOOTSTRAP_PEERS_MAX,
  DHT_CLOSEST_MAX,
} from '../../protocol/dht/limits.ts'
import { tryDecodeAnnouncement } from '../../protocol/dht/records/announcement.ts'
import { readSignedRecord } from '../../protocol/dht/records/signed-record.ts'
import type { ClosestEntry } from '../../protocol/dht/types.ts'
import { accessMode } from '../core/access/authorization.ts'
import type { EdgeContext, EdgeFeature } from '../core/feature.ts'
import type { Json, RouteContext } from '../core/route.ts'
import * as s from '../core/schema.ts'
import { queryShard } from './shard-client.ts'

/**
 * Maximum number of networks whose peer samples are cached. A sample holds up to twenty
 * announcements.
 */
const CACHED_NETWORKS_MAX = 256

const Peer = v.object({ id: s.peerId, region: v.string(), record: s.base64url })
type SampledPeer = Json<typeof Peer>

interface CachedSample {
  readonly atMs: number
  readonly peers: readonly SampledPeer[]
}

/**
 * Cached samples by network, so that the load on the shards does not grow with the number of
 * clients.
 */
const samples = new BoundedMap<string, CachedSample>(CACHED_NETWORKS_MAX)

const query = {
  peers: s.described('Set to 1 to include a sample of announced peers', v.optional(v.literal('1'))),
}
const Sample = v.object({
  peers: s.described(
    'A sample of announced peers. Present only with `peers=1` on an open edge',
    v.optional(v.array(Peer)),
  ),
})

export const peerSample: NonNullable<EdgeFeature['bootstrap']> = {
  query,
  fields: Sample.entries,
  async answer(c: RouteContext<{ query: typeof query }>): Promise<Json<typeof Sample>> {
    if (c.req.valid('query').peers !== '1' || accessMode(c) !== 'open') {
      return {}
    }

    const sample = await getSample(c)
    return { peers: pickAcrossRegions(sample, BOOTSTRAP_PEERS_MAX) }
  },
}

/** Returns the network's cached sample, after renewing it if it is too old. */
async function getSample(c: EdgeContext): Promise<readonly SampledPeer[]> {
  const network = c.get('network')
  const nowMs = Date.now()

  const cached = samples.get(network)
  if (cached !== undefined && nowMs - cached.atMs <= BOOTSTRAP_PEERS_CACHE_MS) {
    return cached.peers
  }

  // Let concurrent requests use the old sample while this one renews it.
  if (cached !== undefined) {
    samples.set(network, { ...cached, atMs: nowMs })
  }

  // If the shards fail, the old sample serves for another period.
  const peers = (await drawSample(c)) ?? cached?.peers ?? []
  samples.set(network, { atMs: nowMs, peers })
  return peers
}

/**
 * Peer ids are hashes, so the peers closest to a random key are a random sample. Resolves to
 * undefined if the shards are busy, or have failed (which shard-client.ts logs).
 */
async function drawSample(c: EdgeContext): Promise<readonly SampledPeer[] | undefined> {
  const target = crypto.getRandomValues(new Uint8Array(KEY_BYTES))
  const answer = await queryShard(c, { kind: 'closest', target, limit: DHT_CLOSEST_MAX })
  if (answer.kind !== 'closest') {
    return undefined
  }

  return answer.records.map(toSampledPeer).filter((peer) => peer !== undefined)
}

function toSampledPeer({ key, bytes, region }: ClosestEntry): SampledPeer | undefined {
  const record = readSignedRecord(bytes)
  const announcement = record && tryDecodeAnnouncement(record.value)
  if (announcement === undefined) {
    return undefined
  }

  return {
    id: peerIdText(key),
    // The region that the edge observed is preferred to the one that the peer claims.
    region: region ?? announcement.region,
    record: toBase64url(bytes),
  }
}

/** Picks up to `max` peers round-robin across regions, choosing at random within each region. */
export function pickAcrossRegions(peers: readonly SampledPeer[], max: number): SampledPeer[] {
  // The first peer of each region gets rank 0, the second rank 1, and so on.
  const countByRegion = new Map<string, number>()
  const ranked: { peer: SampledPeer; rank: number }[] = []

  for (const peer of shuffled(peers, Math.random)) {
    const rank = countByRegion.get(peer.region) ?? 0
    countByRegion.set(peer.region, rank + 1)
    ranked.push({ peer, rank })
  }

  return ranked
    .sort((one, other) => one.rank - other.rank)
    .slice(0, max)
    .map(({ peer }) => peer)
}
