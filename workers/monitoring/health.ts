// The routes for the health of a network and for the messages that wait in its mailboxes.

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
const behind = described('Always 0, because mailboxes and shards report by themselves', count)
export const rttMs = nullable(described('Null if no peer reported it', count))
const refusals = described('By code, the most frequent ones', record(count))

const Health = object(
  {
    network: networkName,
    atMs: ms,
    refreshMs: described('The edge shares an answer between callers for this long', ms),
    partial: described(
      'Some rooms are too large to list all their members, so `peers` may count a peer twice',
      flag,
    ),
    status: oneOf(STATUSES),
    reasons: described('Sentences for people', list(text())),
    peers: described('Distinct peers in all rooms', count),
    rooms: count,
    links: object({
      direct: count,
      relay: count,
      oneSided: described('Reported by one end only. They count as neither direct nor relayed', count),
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
    regions: described('Peers of each region', record(count)),
    refusals,
    dht: object({
      shards: described('Shards that store something, or did', count),
      splits: described('Shards that have split. New records go to the shards below them', count),
      records: described('In the first region. Each region has all of them in the end', count),
      bytes: described('Storage in all regions', count),
      behind,
      gets: described('Reads during `traffic.windowMs`', count),
      found: described('Reads that found something', count),
      puts: described('Writes', count),
      refusals,
    }),
    mail: object({
      mailboxes: count,
      behind,
      messages: count,
      bytes: count,
      partial: described('Always false', flag),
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
    behind,
    total: object({ ...flow, bytes: count, oldestAgeMs: nullable(ms), known: count, refused: count }),
    priorities: perPriority(object(flow)),
    refused: object(
      Object.fromEntries(MAIL_REFUSALS.map((reason) => [reason, count])) as Record<MailRefusal, typeof count>,
    ),
    staleMsMax: described('How old the sum may be. It grows with the number of mailboxes', ms),
  },
  'QueueStats',
)

export const healthRoutes: Routes = {
  'GET /network/health': {
    summary: 'The health of a network, now and during the last hour',
    access: 'viewerIfClosed',
    query: { network: networkName },
    answers: { 200: json('The sum of the latest reports', Health) },
    handler: networkHealth,
  },
  'GET /network/queue/stats': {
    summary: 'Messages that wait in the mailboxes of a network, and what became of the others',
    access: 'viewerIfClosed',
    query: { network: networkName },
    answers: { 200: json('The sum of all mailboxes', QueueStats) },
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
