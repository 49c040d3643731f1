// The routes that report a network's health, and what waits in its clients and mailboxes.

import { REGIONS } from '../../../protocol/core/edge/regions.ts'
import { judgeWithoutService } from '../../../protocol/core/edge/verdict.ts'
import {
  HEALTH_STATUSES,
  rateWithoutReports,
} from '../../../protocol/features/monitoring/health.ts'
import { ENVELOPES_PER_REPORT } from '../../../protocol/mail/mailbox/monitor.ts'
import { MAIL_REFUSALS, type MailRefusal } from '../../../protocol/mail/put-request.ts'
import type { EdgeContext, Routes } from '../../core/feature.ts'
import * as s from '../../core/schema.ts'
import { PARTS_SCHEMA } from '../../routing/health.ts'
import { cacheLifetimeMs, getNetworkStatus, getReportedStatus } from './shared-reads.ts'

export const region = s.oneOf([...REGIONS, 'unknown'])
export const rttMs = s.nullable(
  s.described('Round-trip time as last reported, or null if no peer has reported it', s.count),
)
const refusals = s.described('Counts of the most frequent refusal codes', s.record(s.count))

const backlog = {
  depth: s.described('Messages that wait in the priority queues of all clients', s.count),
  queueDepth: s.described('The same messages, by priority', s.perPriority(s.count)),
  backloggedPeers: s.described('Clients in which ten or more messages wait', s.count),
}

const rating = {
  status: s.oneOf(HEALTH_STATUSES),
  reasons: s.described('Human-readable reasons for the status', s.list(s.text())),
  parts: PARTS_SCHEMA,
}

const Health = s.object(
  {
    network: s.networkName,
    atMs: s.ms,
    refreshMs: s.described('How long the edge caches this response', s.ms),
    partial: s.described(
      'Some rooms are too large to list all their members, so `peers` may count a peer twice',
      s.flag,
    ),
    incomplete: s.described(
      'The edge has recently dropped reports of an address that had used up its daily allowance, in this network or another. Any figure may then be off',
      s.flag,
    ),
    estimated: s.described(
      'The fields that are estimates, because quiet peers report late, and vanished ones never',
      s.list(s.text()),
    ),
    quietReportMs: s.described('How often a peer reports if it has no news', s.ms),
    ...rating,
    peers: s.described('Distinct peers in all rooms', s.count),
    peerStatus: s.described(
      'Peers by status. Disconnected peers are not included in `peers`',
      s.object({
        healthy: s.count,
        degraded: s.count,
        unhealthy: s.count,
        disconnected: s.count,
        unknown: s.count,
      }),
    ),
    version: s.described('The version of Waypost on this edge', s.text()),
    meshes: s.described(
      'The groups in which topic meshes form. They are included in `rooms`, and their links in `links`',
      s.object({ groups: s.count, members: s.count }),
    ),
    rooms: s.count,
    links: s.object({
      direct: s.count,
      relay: s.count,
      oneSided: s.described(
        'Links that only one end has reported. They count as neither direct nor relayed',
        s.count,
      ),
      medianRttMs: rttMs,
      p95RttMs: rttMs,
    }),
    traffic: s.object({
      windowMs: s.described('Length of the measurement window', s.ms),
      messages: s.count,
      bytes: s.count,
      refused: s.count,
      dropped: s.count,
      successRate: s.nullable(
        s.described('Null if too few messages were sent', {
          type: 'number',
          minimum: 0,
          maximum: 1,
        } as s.Schema<number>),
      ),
    }),
    regions: s.described('Number of peers in each region', s.record(s.count)),
    refusals,
    dht: s.object({
      shards: s.described('Shards that have stored records', s.count),
      splits: s.described(
        'Shards that have split. New records go to the shards below them',
        s.count,
      ),
      records: s.described(
        'Records in the first region. Every region eventually has all records',
        s.count,
      ),
      bytes: s.described('Storage in bytes, over all regions', s.count),
      gets: s.described('Reads during `traffic.windowMs`', s.count),
      found: s.described('Reads that found a record', s.count),
      puts: s.described('Writes during `traffic.windowMs`', s.count),
      refusals,
    }),
    backlog: s.object(backlog),
    consensus: s.described(
      'The decisions of agreements and DAGs during `traffic.windowMs`',
      s.object({
        decisions: s.described('Proposals that became final', s.count),
        meanDecisionMs: s.nullable(s.described('Mean time from proposal to decision', s.count)),
        participation: s.nullable(
          s.described('The fraction of the online voters that voted on a decision', s.decimal),
        ),
      }),
    ),
    mail: s.object({
      mailboxes: s.count,
      messages: s.count,
      bytes: s.count,
    }),
    history: s.described(
      'One point for each minute of the last hour, the oldest first',
      s.list(
        s.object({
          atMs: s.ms,
          peers: s.count,
          rooms: s.count,
          messages: s.count,
          bytes: s.count,
          refused: s.count,
          direct: s.count,
          relay: s.count,
          medianRttMs: rttMs,
        }),
      ),
    ),
  },
  'NetworkHealth',
)

const laggingCount = s.described(
  `A lower bound. While its owner is connected, a mailbox reports every ${ENVELOPES_PER_REPORT} messages`,
  s.count,
)
const messageCounts = {
  depth: s.count,
  accepted: laggingCount,
  delivered: laggingCount,
  acknowledged: laggingCount,
  expired: s.count,
}
const MailStats = s.object({
  mailboxes: s.count,
  total: s.object({
    ...messageCounts,
    bytes: s.count,
    oldestAgeMs: s.nullable(
      s.described('A lower bound. Mailboxes report only the hour of arrival', s.ms),
    ),
    oldestAgeMsMax: s.nullable(s.ms),
    // Messages that were sent again after the mailbox had already accepted them.
    known: s.count,
    refused: s.count,
  }),
  priorities: s.perPriority(s.object(messageCounts)),
  refused: s.object(
    Object.fromEntries(MAIL_REFUSALS.map((reason) => [reason, s.count])) as Record<
      MailRefusal,
      typeof s.count
    >,
  ),
  staleMsMax: s.described(
    'Maximum age of these totals, which grows with the number of mailboxes',
    s.ms,
  ),
})

const QueueStats = s.object(
  {
    network: s.networkName,
    ...backlog,
    mail: MailStats,
    estimated: s.described('The counts within `mail` that are lower bounds', s.list(s.text())),
  },
  'QueueStats',
)

export const healthRoutes: Routes = {
  'GET /network/health': {
    summary: 'The health of a network, now and during the last hour',
    access: 'viewerIfClosed',
    query: { network: s.networkName },
    responses: {
      200: s.json('Totals from the latest reports', Health),
      503: s.json('The reports cannot be read', s.object({ network: s.networkName, ...rating })),
    },
    handler: networkHealth,
  },
  'GET /network/queue/stats': {
    summary: 'What waits in the priority queues of clients, and in mailboxes',
    access: 'viewerIfClosed',
    query: { network: s.networkName },
    responses: { 200: s.json('Totals over all clients and mailboxes', QueueStats) },
    handler: queueStats,
  },
}

async function networkHealth(c: EdgeContext): Promise<Response> {
  const network = c.get('network')

  try {
    const { health } = await getNetworkStatus(c, network)
    const body: s.TypeOf<typeof Health> = { network, refreshMs: cacheLifetimeMs(c), ...health }
    return c.json(body)
  } catch (error) {
    // The request's log line has the error.
    return c.json({ network, ...rateWithoutReports(judgeWithoutService(error)) }, 503)
  }
}

async function queueStats(c: EdgeContext): Promise<Response> {
  const network = c.get('network')
  const { queues } = await getReportedStatus(c, network)
  const body: s.TypeOf<typeof QueueStats> = {
    network,
    ...queues,
    estimated: ['accepted', 'delivered', 'acknowledged'],
    mail: { ...queues.mail, staleMsMax: queues.mail.staleMsMax + cacheLifetimeMs(c) },
  }

  return c.json(body)
}
