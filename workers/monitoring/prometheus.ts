// The per-network metrics in GET /metrics. They are the same in every isolate, so they have no `isolate` label.

import { PRIORITIES } from '../../protocol/core/base/priority-queue.ts'
import { STATUSES } from '../../protocol/monitoring/health.ts'
import type { NetworkStatus } from '../../protocol/monitoring/service.ts'
import type { EdgeContext } from '../core/feature.ts'
import { type Labels, labels, type MetricsPage } from '../core/metrics/prometheus.ts'
import { statusOf } from './shared-reads.ts'

type Values = readonly (readonly [labels: Record<string, string>, value: number])[]

/** The help text and the values of each metric. */
const GAUGES: Readonly<Record<string, readonly [string, (status: NetworkStatus) => number | Values]>> = {
  waypost_network_health: [
    'Health of a network: 1 for its current status.',
    ({ health }) => STATUSES.map((status) => [{ status }, Number(status === health.status)]),
  ],
  waypost_network_peers: ['Distinct peers in rooms.', ({ health }) => health.peers],
  waypost_network_rooms: ['Rooms with members.', ({ health }) => health.rooms],
  waypost_network_links: [
    'Links that both ends have reported, by path.',
    ({ health }) => (['direct', 'relay'] as const).map((path) => [{ path }, health.links[path]]),
  ],
  waypost_network_mailboxes: ['Number of mailboxes.', ({ queues }) => queues.mailboxes],
  waypost_network_messages: [
    'Messages waiting in mailboxes, by priority.',
    ({ queues }) => PRIORITIES.map((priority) => [{ priority }, queues.priorities[priority].depth]),
  ],
  waypost_network_message_bytes: [
    'Total size in bytes of the messages waiting in mailboxes.',
    ({ queues }) => queues.total.bytes,
  ],
  waypost_network_dht_shards: [
    'DHT shards, by whether they have split.',
    ({ health: { dht } }) => [
      [{ state: 'whole' }, dht.shards],
      [{ state: 'split' }, dht.splits],
    ],
  ],
  waypost_network_dht_records: [
    'Records and providers in the first region of the DHT.',
    ({ health }) => health.dht.records,
  ],
  waypost_network_dht_bytes: ['DHT storage in bytes, over all regions.', ({ health }) => health.dht.bytes],
}

export async function writeNetworks(
  c: EdgeContext,
  page: MetricsPage,
  names: readonly string[],
): Promise<void> {
  const networks = await Promise.all(names.map(async (name) => [name, await statusOf(c, name)] as const))
  for (const [name, [help, read]] of Object.entries(GAUGES)) {
    const lines = networks.flatMap(([network, status]) => {
      const value = read(status)
      const values: Values = typeof value === 'number' ? [[{}, value]] : value
      return values.map(([more, number]): [Labels, number] => [labels({ network, ...more }), number])
    })
    page.sharedGauge(name, help, lines)
  }
}
