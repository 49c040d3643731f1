// The gauges that monitoring adds to GET /metrics for each network. They are the same in every
// isolate, so they have no `isolate` label.

import { PRIORITIES } from '../../../protocol/core/base/containers/priority-queue.ts'
import { PART_STATUSES, PARTS } from '../../../protocol/core/edge/verdict.ts'
import {
  HEALTH_STATUSES,
  rateWithoutReports,
} from '../../../protocol/features/monitoring/health.ts'
import type { NetworkStatus } from '../../../protocol/features/monitoring/service.ts'
import type { EdgeContext } from '../../core/feature.ts'
import { logFailure } from '../../core/metrics/log.ts'
import { type Labels, labels, type MetricsPage } from '../../core/metrics/prometheus.ts'
import { getNetworkStatus, getVerdict } from './shared-reads.ts'

interface Sample {
  /** The labels besides `network`. */
  readonly labels: Record<string, string>
  readonly value: number
}

interface Gauge {
  readonly help: string
  /** Returns a single value, or any number of labelled ones. An empty list means no data. */
  read(status: NetworkStatus): number | readonly Sample[]
}

const GAUGES: Readonly<Record<string, Gauge>> = {
  waypost_network_incomplete: {
    help: '1 if the edge has recently dropped reports, so that the other gauges may be off.',
    read: ({ health }) => (health.incomplete ? 1 : 0),
  },
  waypost_network_peers: {
    help: 'Estimated number of distinct peers in rooms.',
    read: ({ health }) => health.peers,
  },
  waypost_network_peer_status: {
    help: 'Estimated number of peers, by status.',
    read: ({ health }) =>
      Object.entries(health.peerStatus).map(([status, value]) => ({ labels: { status }, value })),
  },
  waypost_network_rooms: {
    help: 'Estimated number of rooms with members.',
    read: ({ health }) => health.rooms,
  },
  waypost_network_links: {
    help: 'Estimated number of links that both ends have reported, by path.',
    read: ({ health }) => [
      { labels: { path: 'direct' }, value: health.links.direct },
      { labels: { path: 'relay' }, value: health.links.relay },
    ],
  },
  waypost_network_queue_depth: {
    help: 'Estimated number of messages waiting in the queues of clients, by priority.',
    read: ({ queues }) =>
      PRIORITIES.map((priority) => ({ labels: { priority }, value: queues.queueDepth[priority] })),
  },
  waypost_network_consensus_seconds: {
    help: 'Estimated mean time from a proposal to its decision, if there were any recently.',
    read: ({ health: { consensus } }) =>
      consensus.meanDecisionMs === null ? [] : consensus.meanDecisionMs / 1_000,
  },
  waypost_network_consensus_participation: {
    help: 'Estimated fraction of the online voters that voted on recent decisions, if there were any.',
    read: ({ health }) => health.consensus.participation ?? [],
  },
  waypost_network_mailboxes: {
    help: 'Number of mailboxes.',
    read: ({ queues }) => queues.mail.mailboxes,
  },
  waypost_network_messages: {
    help: 'Messages waiting in mailboxes, by priority.',
    read: ({ queues }) =>
      PRIORITIES.map((priority) => ({
        labels: { priority },
        value: queues.mail.priorities[priority].depth,
      })),
  },
  waypost_network_message_bytes: {
    help: 'Total size in bytes of the messages waiting in mailboxes.',
    read: ({ queues }) => queues.mail.total.bytes,
  },
  waypost_network_dht_shards: {
    help: 'DHT shards, by whether they have split.',
    read: ({ health }) => [
      { labels: { state: 'whole' }, value: health.dht.shards },
      { labels: { state: 'split' }, value: health.dht.splits },
    ],
  },
  waypost_network_dht_records: {
    help: 'Records and providers in the first region of the DHT.',
    read: ({ health }) => health.dht.records,
  },
  waypost_network_dht_bytes: {
    help: 'DHT storage in bytes, over all regions.',
    read: ({ health }) => health.dht.bytes,
  },
}

function markStatus(
  subject: Sample['labels'],
  statuses: readonly string[],
  current: string,
): [Labels, number][] {
  return statuses.map((status) => [labels({ ...subject, status }), status === current ? 1 : 0])
}

export async function writeNetworkGauges(
  c: EdgeContext,
  page: MetricsPage,
  networks: readonly string[],
): Promise<void> {
  // If the reports cannot be read, a scrape still gets the verdict and this isolate's metrics.
  const readStatus = async (network: string) => {
    const status = await getNetworkStatus(c, network).catch(
      logFailure("reading a network's status"),
    )
    return { network, status }
  }
  const [verdict, statuses] = await Promise.all([
    getVerdict(c),
    Promise.all(networks.map(readStatus)),
  ])

  page.sharedGauge(
    'waypost_edge_health',
    'Health of each part of the edge: 1 for its current status.',
    PARTS.flatMap((part) => markStatus({ part }, PART_STATUSES, verdict.parts[part].status)),
  )

  page.sharedGauge(
    'waypost_network_health',
    'Health of a network: 1 for its current status.',
    statuses.flatMap(({ network, status }) => {
      const health = status?.health ?? rateWithoutReports(verdict)
      return markStatus({ network }, HEALTH_STATUSES, health.status)
    }),
  )

  for (const [name, gauge] of Object.entries(GAUGES)) {
    const lines: [Labels, number][] = []

    for (const { network, status } of statuses) {
      const result = status === undefined ? [] : gauge.read(status)
      const samples = typeof result === 'number' ? [{ labels: {}, value: result }] : result

      for (const sample of samples) {
        lines.push([labels({ network, ...sample.labels }), sample.value])
      }
    }

    page.sharedGauge(name, gauge.help, lines)
  }
}
