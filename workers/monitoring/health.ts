// The routes that report a network's health and the messages waiting in its mailboxes.

import { REGIONS } from '../../protocol/core/edge/regions.ts'
import { MAIL_REFUSALS, type MailRefusal } from '../../protocol/mail/frames.ts'
import { STATUSES } from '../../protocol/monitoring/health.ts'
import type { EdgeContext, Routes } from '../core/feature.ts'
import {
  count,
  described,
  flag,
  json,
  list,
  ms,
  networkName,
  nullable,
  object,
  oneOf,
  perPriority,
  record,
  type Schema,
  type TypeOf,
  text,
} from '../core/schema.ts'
import { sharedForMs, statusOf } from './shared-reads.ts'

export const region = oneOf([...REGIONS, 'unknown'])
export const rttMs = nullable(described('Round-trip time, or null if no peer has reported it', count))
const refusals = described('Counts of the most frequent refusal codes', record(count))

const Health = object(
  {
    network: networkName,
    atMs: ms,
    refreshMs: described('How long the edge caches this response', ms),
    partial: described(
      'Some rooms are too large to list all their members, so `peers` may count a peer twice',
      flag,
    ),
    status: oneOf(STATUSES),
    reasons: described('Human-readable reasons for the status', list(text())),
    peers: described('Distinct peers in all rooms', count),
    rooms: count,
    links: object({
      direct: count,
      relay: count,
      oneSided: described(
        'Links that only one end has reported. They count as neither direct nor relayed',
        count,
      ),
      medianRttMs: rttMs,
      p95RttMs: rttMs,
    }),
    traffic: object({
      windowMs: described('Length of the measurement window', ms),
      messages: count,
      bytes: count,
      refused: count,
      dropped: count,
      successRate: nullable(
        described('Null if too few messages were sent', {
          type: 'number',
          minimum: 0,
          maximum: 1,
        } as Schema<number>),
      ),
    }),
    regions: described('Number of peers in each region', record(count)),
    refusals,
    dht: object({
      shards: described('Shards that have stored records', count),
      splits: described('Shards that have split. New records go to the shards below them', count),
      records: described('Records in the first region. Every region eventually has all records', count),
      bytes: described('Storage in bytes, over all regions', count),
      gets: described('Reads during `traffic.windowMs`', count),
      found: described('Reads that found a record', count),
      puts: described('Writes during `traffic.windowMs`', count),
      refusals,
    }),
    mail: object({
      mailboxes: count,
      messages: count,
      bytes: count,
    }),
    history: described(
      'One point for each minute of the last hour, the oldest first',
      list(
        object({
          atMs: ms,
          peers: count,
          rooms: count,
          messages: count,
          bytes: count,
          refused: count,
          direct: count,
          relay: count,
          medianRttMs: rttMs,
        }),
      ),
    ),
  },
  'NetworkHealth',
)

const flow = { depth: count, accepted: count, delivered: count, acknowledged: count, expired: count }
const QueueStats = object(
  {
    network: networkName,
    mailboxes: count,
    total: object({ ...flow, bytes: count, oldestAgeMs: nullable(ms), known: count, refused: count }),
    priorities: perPriority(object(flow)),
    refused: object(
      Object.fromEntries(MAIL_REFUSALS.map((reason) => [reason, count])) as Record<MailRefusal, typeof count>,
    ),
    staleMsMax: described('Maximum age of these totals, which grows with the number of mailboxes', ms),
  },
  'QueueStats',
)

export const healthRoutes: Routes = {
  'GET /network/health': {
    summary: 'The health of a network, now and during the last hour',
    access: 'viewerIfClosed',
    query: { network: networkName },
    answers: { 200: json('Totals from the latest reports', Health) },
    handler: networkHealth,
  },
  'GET /network/queue/stats': {
    summary: 'Queue depths and delivery counts for the mailboxes of a network',
    access: 'viewerIfClosed',
    query: { network: networkName },
    answers: { 200: json('Totals over all mailboxes', QueueStats) },
    handler: queueStats,
  },
}

const NO_STORE = { 'Cache-Control': 'no-store' }

async function networkHealth(c: EdgeContext): Promise<Response> {
  const network = c.get('network')
  const { health } = await statusOf(c, network)
  const body: TypeOf<typeof Health> = { network, refreshMs: sharedForMs(c), ...health }
  return c.json(body, 200, NO_STORE)
}

async function queueStats(c: EdgeContext): Promise<Response> {
  const network = c.get('network')
  const { queues } = await statusOf(c, network)
  const body: TypeOf<typeof QueueStats> = {
    network,
    ...queues,
    staleMsMax: queues.staleMsMax + sharedForMs(c),
  }
  return c.json(body, 200, NO_STORE)
}
