// Tests the per-network metrics in GET /metrics.

import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { MetricsService } from '../../../durable-objects/features/monitoring/metrics-service.ts'
import { askShard } from '../../dht/edge/shard-objects.edge.ts'
import { keyOf, peerOf, valueRecord } from '../../dht/records/sample-records.ts'
import { allows, put } from '../../mail/edge/http.edge.ts'
import { contactPut, newOwner } from '../../mail/support/participants.ts'
import { deployedWith } from '../../rooms/signaling-room/rooms.edge.ts'
import { Metrics } from '../../support/edge/metrics.ts'
import { fetchEdge } from '../../support/edge/request.ts'
import { freezeClock } from '../../support/time/frozen-clock.ts'
import { reportRoom, service } from './network.edge.ts'
import { summaryOf } from './summaries.ts'

describe('GET /metrics', () => {
  it('reports unknown health for a Durable Object class that was never called', async () => {
    const health = { class: 'TunnelInbox', health: 'unknown' }
    expect((await Metrics.read()).value('waypost_dependency_health', health)).toBe(1)
  })

  it('includes the mailbox metrics of the requested networks, and limits the number of networks', async () => {
    const owner = await newOwner('busy')
    await allows(owner)
    await put(owner, await contactPut(owner, { priority: 'high' }))
    await expect.poll(async () => (await service.status('busy')).queues.mail.total.depth).toBe(1)
    const metrics = await Metrics.read('?network=busy&network=silence')
    expect(metrics.value('waypost_network_mailboxes', { network: 'busy' })).toBe(1)
    expect(metrics.value('waypost_network_messages', { network: 'busy', priority: 'high' })).toBe(1)
    expect(metrics.value('waypost_network_messages', { network: 'silence' })).toBe(0)
    expect(metrics.value('waypost_network_peers', { network: 'silence' })).toBe(0)
    expect(metrics.value('waypost_network_health', { network: 'silence', status: 'healthy' })).toBe(
      1,
    )
    const many = Array.from({ length: 9 }, (_, i) => `network=n${i}`).join('&')
    await deployedWith({ NETWORK_VIEW: 'open' }, async () => {
      expect((await fetchEdge(`/metrics?${many}`)).status).toBe(400)
      expect((await fetchEdge('/metrics?network=%22')).status).toBe(400)
    })
  })

  it('includes the peers, links and DHT records of a network, and calls the metrics service once for all readers', async () => {
    const network = 'gauged'
    await reportRoom(network, summaryOf({ room: 'lobby', members: [1, 2, 3], links: [[0, 1]] }))
    await reportRoom(network, summaryOf({ room: 'annex', members: [3] }))
    const owner = peerOf('gauged')
    await askShard(network, '0101', { kind: 'put', record: valueRecord(keyOf(1, '0101')), owner })
    await expect.poll(async () => (await service.status(network)).health.dht.records).toBe(1)

    // Other objects report to the same class at any time, so we count only this method. The clock
    // stands still, so that the shared answer does not expire on a slow machine.
    freezeClock()
    const status = vi.spyOn(MetricsService.prototype, 'status')
    onTestFinished(() => status.mockRestore())

    const metrics = await Metrics.read(`?network=${network}`)
    const value = (name: string, more = {}) =>
      metrics.value(`waypost_network_${name}`, { network, ...more })
    expect([value('peers'), value('rooms')]).toEqual([3, 2])
    expect([value('links', { path: 'direct' }), value('links', { path: 'relay' })]).toEqual([1, 0])
    expect([
      value('dht_shards', { state: 'whole' }),
      value('dht_shards', { state: 'split' }),
    ]).toEqual([1, 0])
    expect([value('dht_records'), value('dht_bytes') > 1_000]).toEqual([1, true])
    expect(value('health', { status: 'healthy' })).toBe(1)
    expect(value('health')).toBe(1)

    await Metrics.read(`?network=${network}`)
    expect(status.mock.calls).toEqual([[network]])
  })
})
