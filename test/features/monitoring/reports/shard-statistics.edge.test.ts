// Tests the statistics of a network's DHT shards: how they appear in /network/health, whether they
// survive eviction, and what happens to a peer that floods a shard.

import { evictDurableObject } from 'cloudflare:test'
import { describe, expect, it, vi } from 'vitest'
import { SHARD_CALL_REQUESTS_MAX } from '../../../../protocol/dht/shard/machine.ts'
import { READS_REPORTED_AFTER_MS } from '../../../../protocol/dht/shard/monitor.ts'
import { BAN_WEIGHT_MIN } from '../../../../protocol/features/admin/blacklist/limits.ts'
import { OFFENCE_WEIGHTS } from '../../../../protocol/features/admin/blacklist/offences.ts'
import { newPeer, putValue, randomBytes } from '../../../dht/edge/http.edge.ts'
import { askShard, shardObject } from '../../../dht/edge/shard-objects.edge.ts'
import { keyOf, peerOf, signedOf, valueRecord } from '../../../dht/records/sample-records.ts'
import { deployedWith } from '../../../rooms/signaling-room/rooms.edge.ts'
import { shiftClock } from '../../../support/time/frozen-clock.ts'
import { findListing } from '../../admin/blacklist/listings.edge.ts'
import { metricsObject, service } from '../network.edge.ts'

const health = async (network: string) => (await service.status(network)).health

const put = (at: number, prefix: string, owner = peerOf(1)) =>
  ({ kind: 'put', record: valueRecord(keyOf(at, prefix)), owner }) as const

const eventually = (look: () => Promise<void>) => vi.waitFor(look, { timeout: 20_000 })

describe('DHT statistics', () => {
  it('includes the records, requests and refusals of the DHT', async () => {
    const network = 'dht-health'
    await askShard(network, '0101', put(1, '0101'), put(2, '0101'))
    await eventually(async () =>
      expect(await health(network)).toMatchObject({
        dht: { shards: 1, splits: 0, records: 2, gets: 0, found: 0, puts: 2, refusals: {} },
      }),
    )

    const clock = shiftClock(61_000)
    const get = (at: number) => ({ kind: 'get', key: keyOf(at, '0101') }) as const
    const ended = { ...put(4, '0101'), record: valueRecord(keyOf(4, '0101'), { ttlSeconds: 0 }) }
    const moved = get(5)
    moved.key[0] = 0xff
    await askShard(network, '0101', get(1), get(3), ended, moved, put(3, '0101'))

    try {
      await eventually(async () =>
        expect((await health(network)).dht).toMatchObject({
          records: 3,
          gets: 2,
          found: 1,
          puts: 4,
          refusals: { expired: 1 },
        }),
      )
    } finally {
      clock.release()
    }
  })

  it('counts records that peers store over HTTP', async () => {
    const peer = await newPeer()
    expect((await putValue(peer, randomBytes(100))).status).toBe(201)
    await eventually(async () =>
      expect((await health('default')).dht).toMatchObject({ shards: 1, records: 1, puts: 1 }),
    )
  })

  it('keeps correct counts when the shard and the metrics service are evicted', async () => {
    const [network, prefix] = ['dht-moved', '1100']
    await askShard(network, prefix, put(1, prefix))
    await eventually(async () => expect((await health(network)).dht.records).toBe(1))
    await evictDurableObject(metricsObject())
    expect((await health(network)).dht).toMatchObject({ shards: 1, records: 1 })
    await evictDurableObject(shardObject(network, prefix))
    await askShard(network, prefix, put(2, prefix))
    await eventually(async () => expect((await health(network)).dht).toMatchObject({ records: 2 }))
  })

  it('counts reads but no shards in a network that has never been written to', async () => {
    const [network, prefix] = ['dht-looked-at', '0011']
    const get = { kind: 'get', key: keyOf(1, prefix) } as const
    await askShard(network, prefix, get)
    const clock = shiftClock(READS_REPORTED_AFTER_MS)
    await askShard(network, prefix, get)
    await eventually(async () =>
      expect((await health(network)).dht).toMatchObject({ shards: 0, gets: 2 }),
    )
    clock.release()
  })
})

describe('a peer that keeps writing to a shard above its quota', () => {
  const REFUSALS = BAN_WEIGHT_MIN / OFFENCE_WEIGHTS['over-quota']

  /** Makes a new peer exceed its quota by `times` writes, and returns the peer. */
  const floods = async (network: string, times: number) => {
    const [prefix, peer] = ['0110', peerOf(`flooder of ${network}`)]
    for (let at = 0; at <= times; at += SHARD_CALL_REQUESTS_MAX) {
      const count = Math.min(SHARD_CALL_REQUESTS_MAX, times + 1 - at)
      await askShard(
        network,
        prefix,
        ...Array.from({ length: count }, (_, i) => put(at + i, prefix, peer)),
      )
    }

    return peer
  }

  it('is blacklisted after thousands of refused writes, and not before', () =>
    deployedWith({ TEST_DHT_PEER_RECORDS: 1 }, async () => {
      const spared = await floods('dht-nearly', REFUSALS - 1)
      const listed = await floods('dht-flooded', 2 * REFUSALS)
      await eventually(async () =>
        expect(await findListing(listed, 'dht-flooded')).toMatchObject({
          reason: 'over-quota',
          source: 'automatic',
        }),
      )

      expect(await findListing(spared, 'dht-nearly')).toBeUndefined()
    }))

  it("is blacklisted when it replays another peer's records, while the peer that signed them is not", () =>
    deployedWith({ TEST_DHT_PEER_RECORDS: 1 }, async () => {
      const [network, prefix] = ['dht-replayed', '0110']
      const [victim, attacker] = [peerOf('who signed'), peerOf('who puts what others signed')]

      for (let call = 0; call < 5; call++) {
        const replayed = Array.from({ length: SHARD_CALL_REQUESTS_MAX }, (_, at) => {
          const key = keyOf(`${call} ${at}`, prefix)
          const record = signedOf(key, { createdMs: Date.now(), peer: victim })
          return { kind: 'put', record, owner: attacker } as const
        })

        await askShard(network, prefix, ...replayed)
      }

      await eventually(async () => expect(await findListing(attacker, network)).toBeDefined())
      expect(await findListing(victim, network)).toBeUndefined()
    }))
})
