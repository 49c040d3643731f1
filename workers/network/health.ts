// The health of a network, from the data of all its registries, and the messages that wait in its mailboxes.

import { PRIORITIES } from '../../protocol/core/priority-queue.ts'
import { REGIONS } from '../../protocol/core/regions.ts'
import { REGISTRIES } from '../../protocol/core/registries.ts'
import { MAIL_REFUSAL, type MailRefusal } from '../../protocol/mail/frame-types.ts'
import { REGISTRY_SUM_MS } from '../../protocol/mail/mailbox/limits.ts'
import { addTotals, type MailTotals, NO_MAIL } from '../../protocol/mail/mailbox/registry-report.ts'
import { healthOf, type NetworkHealth, STATUSES } from '../../protocol/network/health.ts'
import type { RegistryView } from '../../protocol/network/room-aggregate.ts'
import type { EdgeContext, Routes } from '../core/feature.ts'
import {
  count,
  described,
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
import { askRegistries, registriesOf, reportPeriodMs } from './registries.ts'

export const region = oneOf([...REGIONS, 'unknown'])
export const partial = described('Some registries did not answer. What they know is missing', {
  type: 'boolean',
} as Schema<boolean>)
export const rttMs = nullable(described('Null if no peer reported it', count))
const refusals = described('By code, the most frequent ones', record(count))

const Health = object(
  {
    network: networkName,
    atMs: ms,
    partial,
    status: oneOf(STATUSES),
    reasons: described('Sentences for people', list(text())),
    peers: described('Different peers in all rooms', count),
    rooms: count,
    links: object({
      direct: count,
      relay: count,
      oneSided: described('Reported by one end only. They are in neither of the others', count),
      medianRttMs: rttMs,
      p95RttMs: rttMs,
    }),
    traffic: object({
      windowMs: described('These are the counts of the last so many milliseconds', ms),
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
      bytes: described('On the disks of all regions', count),
      behind: described('Shards that did not answer in time. They are in none of these figures', count),
      gets: described('Reads in the time that the traffic is of', count),
      found: described('Reads that found something', count),
      puts: described('Writes', count),
      refusals,
    }),
    mail: object({
      mailboxes: count,
      behind: described('Mailboxes whose newest figures are missing', count),
      letters: count,
      bytes: count,
      partial,
    }),
    history: described(
      'The last hour, the oldest first',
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
    behind: described('Mailboxes whose newest figures are missing', count),
    total: object({ ...flow, bytes: count, oldestAgeMs: nullable(ms), known: count, refused: count }),
    priorities: perPriority(object(flow)),
    refused: object(
      Object.fromEntries(Object.keys(MAIL_REFUSAL).map((reason) => [reason, count])) as Record<
        MailRefusal,
        typeof count
      >,
    ),
    staleMsMax: ms,
  },
  'QueueStats',
)

export const healthRoutes: Routes = {
  'GET /network/health': {
    summary: 'How a network does now, and did in the last hour',
    access: 'public',
    query: { network: networkName },
    answers: { 200: json('As all its registries together know it', Health) },
    handler: networkHealth,
  },
  'GET /network/queue/stats': {
    summary: 'What waits in all mailboxes of a network, and what became of the rest',
    access: 'public',
    query: { network: networkName },
    answers: { 200: json('The sum of all mailboxes', QueueStats) },
    handler: queueStats,
  },
}

/** The health of a network without its mailboxes. */
export type HealthBody = NetworkHealth & {
  readonly network: string
  readonly atMs: number
  readonly partial: boolean
}

export interface NetworkFigures {
  readonly health: HealthBody
  readonly mail: MailTotals
  /** Registries that did not answer at all. */
  readonly missing: number
  /** Registries without data of their mailboxes. A registry may have to ask many mailboxes, and has a second for it. */
  readonly mailMissing: number
}

/** Asks each registry once. */
export async function askFigures(c: EdgeContext, network: string): Promise<NetworkFigures> {
  const { answers, missing } = await askRegistries(c, network, (registry) => registry.figures())
  const mail = answers.flatMap(({ mail }) => (mail === undefined ? [] : [mail]))
  const views = answers.map(({ view }) => view)
  return {
    health: healthBody(c, network, views),
    mail: mail.reduce(addTotals, NO_MAIL),
    missing,
    mailMissing: REGISTRIES - mail.length,
  }
}

/** `views`: of the registries that answered. */
export function healthBody(c: EdgeContext, network: string, views: readonly RegistryView[]): HealthBody {
  const missing = REGISTRIES - views.length
  const health = healthOf(views, reportPeriodMs(c), { registries: missing, of: REGISTRIES })
  return { network, atMs: Date.now(), partial: missing > 0, ...health }
}

async function networkHealth(c: EdgeContext): Promise<Response> {
  const { health, mail, mailMissing } = await askFigures(c, c.get('network'))
  const { mailboxes, behind, gauges } = mail
  const { envelopes, bytes } = gauges
  const waiting = { mailboxes, behind, letters: envelopes, bytes, partial: mailMissing > 0 }
  const body: TypeOf<typeof Health> = { ...health, mail: waiting }
  return c.json(body, 200, { 'Cache-Control': 'no-store' })
}

const HOUR_MS = 3_600_000

async function queueStats(c: EdgeContext): Promise<Response> {
  const network = c.get('network')
  const totals = await Promise.all(registriesOf(c, network).map((registry) => registry.totals()))
  const { mailboxes, behind, counts, gauges } = totals.reduce(addTotals, NO_MAIL)
  const { envelopes, bytes, oldestHour } = gauges
  const { accepted, delivered, acknowledged, expired, known, refused } = counts
  const sum = (of: Readonly<Record<string, number>>) => Object.values(of).reduce((a, b) => a + b, 0)
  const priorities = PRIORITIES.map((priority) => [
    priority,
    {
      depth: gauges.byPriority[priority],
      accepted: accepted[priority],
      delivered: delivered[priority],
      acknowledged: acknowledged[priority],
      expired: expired[priority],
    },
  ])
  const body: TypeOf<typeof QueueStats> = {
    network,
    mailboxes,
    behind,
    total: {
      depth: envelopes,
      bytes,
      // A mailbox stores only the hour of a message.
      oldestAgeMs: oldestHour === null ? null : Math.max(0, Date.now() - oldestHour * HOUR_MS),
      accepted: sum(accepted),
      delivered: sum(delivered),
      acknowledged: sum(acknowledged),
      expired: sum(expired),
      known,
      refused: sum(refused),
    },
    priorities: Object.fromEntries(priorities),
    refused,
    // Mailboxes that are behind may be older.
    staleMsMax: REGISTRY_SUM_MS,
  }
  return c.json(body, 200, { 'Cache-Control': 'no-store' })
}
