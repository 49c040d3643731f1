// Tests that GET /v1/bootstrap returns a sample of the peers that announced themselves in the DHT.

import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { DhtShard } from '../../../durable-objects/dht/dht-shard.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { BOOTSTRAP_PEERS_CACHE_MS } from '../../../protocol/dht/limits.ts'
import { pickAcrossRegions } from '../../../workers/dht/peer-sample.ts'
import { fetchEdge } from '../../support/edge/request.ts'
import { freezeClock } from '../../support/time/frozen-clock.ts'
import { newPeer, putRecord, signAnnouncement } from './http.edge.ts'

const bootstrap = async (query = '') => (await fetchEdge(`/v1/bootstrap${query}`)).body

describe('bootstrap', () => {
  it('returns announced peers only if the request has the `peers` parameter', async () => {
    expect('peers' in (await bootstrap())).toBe(false)
    const peer = await newPeer()
    const { key, bytes } = await signAnnouncement(peer)
    expect((await putRecord(peer, key, bytes)).status).toBeLessThan(300)
    const { peers } = (await bootstrap('?peers=1')) as unknown as {
      peers: { id: string; region: string }[]
    }
    expect(peers.map(({ id, region }) => [id, region])).toEqual([[peerIdText(peer.id), 'weur']])
  })

  it('caches its peer sample instead of refreshing it for every request', async () => {
    const network = '?network=sampled&peers=1'
    const nowMs = Date.now()
    const clock = freezeClock(nowMs)
    const asked = vi.spyOn(DhtShard.prototype, 'execute')

    try {
      await bootstrap(network)

      // The refresh makes one call to each shard of the network.
      const once = asked.mock.calls.length
      expect(once).toBeGreaterThan(0)

      for (let n = 0; n < 3; n++) {
        await bootstrap(network)
      }

      expect(asked).toHaveBeenCalledTimes(once)
      clock.set(nowMs + BOOTSTRAP_PEERS_CACHE_MS + 1)
      await Promise.all([1, 2, 3].map(() => bootstrap(network)))
      expect(asked).toHaveBeenCalledTimes(2 * once)
    } finally {
      vi.restoreAllMocks()
    }
  })

  it('keeps its old peer sample if the shards are too busy to draw a new one', async () => {
    onTestFinished(() => void vi.restoreAllMocks())
    const { key, bytes } = await signAnnouncement(await newPeer())
    const execute = vi.spyOn(DhtShard.prototype, 'execute')
    const getSample = async () => {
      const { peers } = (await bootstrap('?network=busy&peers=1')) as { peers?: unknown }
      return peers
    }

    execute.mockResolvedValue([{ kind: 'closest', records: [{ key, bytes }] }])
    const sample = await getSample()
    expect(sample).toContainEqual(expect.objectContaining({ id: peerIdText(key) }))

    execute.mockClear().mockResolvedValue([{ kind: 'refused', reason: 'busy', retryAfterMs: 1 }])
    freezeClock(Date.now() + BOOTSTRAP_PEERS_CACHE_MS + 1)
    expect(await getSample()).toEqual(sample)
    expect(execute).toHaveBeenCalled()
  })
})

describe('peer sample', () => {
  it('picks peers round-robin across regions', () => {
    const peers = ['a', 'a', 'a', 'a', 'a', 'b', 'c'].map((region, i) => ({
      id: `${i}`,
      region,
      record: '',
    }))

    for (let i = 0; i < 20; i++) {
      const regions = pickAcrossRegions(peers, 4).map(({ region }) => region)
      expect(regions.slice(0, 3).sort()).toEqual(['a', 'b', 'c'])
      expect(regions.length).toBe(4)
    }
  })
})
