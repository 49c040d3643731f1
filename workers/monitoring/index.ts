// The monitoring feature: health, topology and metrics. It depends on the mail, DHT and blacklist
// features, whose data it includes.

import { PRIORITIES } from '../../protocol/core/base/priority-queue.ts'
import { REPORT_SETTING } from '../../protocol/core/edge/report-period.ts'
import { peerIdText } from '../../protocol/core/identity/peer-id.ts'
import { STATUSES } from '../../protocol/monitoring/health.ts'
import { metricsService, type NetworkStatus } from '../../protocol/monitoring/service.ts'
import type { EdgeContext, EdgeFeature } from '../core/feature.ts'
import { type Labels, labels, type MetricsPage } from '../core/metrics/prometheus.ts'
import * as s from '../core/schema.ts'
import { attemptInfo, attemptRoutes, attemptsField } from './attempts.ts'
import { eventRoutes } from './event-stream.ts'
import { healthRoutes } from './health.ts'
import { countExchange, reportPeriodMs } from './isolate-report.ts'
import { ALERT_URL, operationRoutes } from './operations.ts'
import { statusOf } from './shared-reads.ts'
import { topologyRoutes } from './topology.ts'

// The feature adds per-network metrics to GET /metrics. They are the same in every isolate, so they
// have no `isolate` label.

type Values = readonly (readonly [labels: Record<string, string>, value: number])[]

/** The help text and the values of each metric. */
const GAUGES: Readonly<
  Record<string, readonly [string, (status: NetworkStatus) => number | Values]>
> = {
  waypost_network_health: [
    'Health of a network: 1 for its current status.',
    ({ health }) => STATUSES.map((status) => [{ status }, Number(status === health.status)]),
  ],
  waypost_network_peers: ['Distinct peers in rooms.', ({ health }) => health.peers],
  waypost_network_peer_status: [
    'Peers by status.',
    ({ health }) => Object.entries(health.peerStatus).map(([status, peers]) => [{ status }, peers]),
  ],
  waypost_network_rooms: ['Rooms with members.', ({ health }) => health.rooms],
  waypost_network_links: [
    'Links that both ends have reported, by path.',
    ({ health }) => (['direct', 'relay'] as const).map((path) => [{ path }, health.links[path]]),
  ],
  waypost_network_queue_depth: [
    'Messages waiting in the queues of clients, by priority.',
    ({ queues }) => PRIORITIES.map((priority) => [{ priority }, queues.queueDepth[priority]]),
  ],
  waypost_network_consensus_seconds: [
    'Mean time from a proposal to its decision, if there were any recently.',
    ({ health: { consensus } }) =>
      consensus.meanDecisionMs === null ? [] : consensus.meanDecisionMs / 1_000,
  ],
  waypost_network_consensus_participation: [
    'Fraction of the online voters that voted on recent decisions, if there were any.',
    ({ health }) => health.consensus.participation ?? [],
  ],
  waypost_network_mailboxes: ['Number of mailboxes.', ({ queues }) => queues.mail.mailboxes],
  waypost_network_messages: [
    'Messages waiting in mailboxes, by priority.',
    ({ queues }) =>
      PRIORITIES.map((priority) => [{ priority }, queues.mail.priorities[priority].depth]),
  ],
  waypost_network_message_bytes: [
    'Total size in bytes of the messages waiting in mailboxes.',
    ({ queues }) => queues.mail.total.bytes,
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
  waypost_network_dht_bytes: [
    'DHT storage in bytes, over all regions.',
    ({ health }) => health.dht.bytes,
  ],
}

async function writeNetworks(
  c: EdgeContext,
  page: MetricsPage,
  names: readonly string[],
): Promise<void> {
  const networks = await Promise.all(
    names.map(async (name) => [name, await statusOf(c, name)] as const),
  )

  for (const [name, [help, read]] of Object.entries(GAUGES)) {
    const lines = networks.flatMap(([network, status]) => {
      const value = read(status)
      const values: Values = typeof value === 'number' ? [[{}, value]] : value
      return values.map(([more, number]): [Labels, number] => [
        labels({ network, ...more }),
        number,
      ])
    })

    page.sharedGauge(name, help, lines)
  }
}

export { raiseAlert, reportPeriodMs } from './isolate-report.ts'

export const monitoring: EdgeFeature = {
  name: 'monitoring',
  settings: { REPORT_EVERY_MS: REPORT_SETTING, ALERT_URL },
  routes: {
    ...healthRoutes,
    ...topologyRoutes,
    ...eventRoutes,
    ...attemptRoutes,
    ...operationRoutes,
  },
  onResponse: countExchange,
  roomsOf: (c, network, peer) => metricsService(c.env).roomsOf(network, peerIdText(peer)),
  metrics: (c, page, networks) => writeNetworks(c as EdgeContext, page, networks),
  bootstrap: {
    query: { tab: s.described('The connection id of the caller', s.text()) },
    fields: {
      reportEveryMs: s.described(
        'How often clients should report their links, or 0 to disable reports',
        s.ms,
      ),
      traceSample: s.described(
        'The fraction of messages in rooms that clients should trace',
        s.decimal,
      ),
      attempts: attemptsField,
    },
    async answer(c) {
      const { TRACE_COLLECTOR, TRACE_SAMPLE } = c.get('settings')
      const traceSample = TRACE_COLLECTOR === '' ? 0 : TRACE_SAMPLE
      return { reportEveryMs: reportPeriodMs(c.env), traceSample, ...(await attemptInfo(c)) }
    },
  },
}
