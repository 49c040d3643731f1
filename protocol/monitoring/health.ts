// Computes a network's health status from its metrics, and builds the responses of /network/health
// and /network/queue/stats. Rooms, mailboxes and DHT shards report to the metrics service once per
// *period* (`everyMs`). Their *gauges* are current values, such as the number of members, and their
// *counts* are the events since the previous report.

import { PRIORITIES, type Priority } from '../core/base/priority-queue.ts'
import { HOUR_MS, MINUTE_MS } from '../core/base/units.ts'
import { VERSION } from '../core/base/version.ts'
import { addMetric, type Metrics, sumMetrics } from '../core/edge/metrics.ts'
import { MAIL_REFUSALS } from '../mail/frames.ts'
import { DEGRADED, HEALTHY, SUCCESS_MESSAGES_MIN, totalDepth } from './condition.ts'
import { roomLifetimeMs, spanOfReportsMs } from './limits.ts'
import { fractionOrNull, listCounts, listLabels, readCount, readPercentile } from './metrics.ts'
import type { ReportedRoom } from './room-detail.ts'
import { distinctPeers } from './topology.ts'

export const STATUSES = ['healthy', 'degraded', 'unhealthy', 'unknown'] as const
export type HealthStatus = (typeof STATUSES)[number]

/**
 * Number of reporting periods over which health is evaluated. The window is at least two minutes
 * and at most an hour.
 */
const WINDOW_PERIODS = 5
/** Maximum median and p95 round-trip times of a healthy network. */
const RTT_MEDIAN_HEALTHY_MS = HEALTHY.roundTripMs
const RTT_P95_HEALTHY_MS = 1_500
const REFUSALS_SHOWN = 12

/**
 * One minute of a network's history. `gauges` is the sum over its rooms, and is null if no room
 * reported in that minute.
 */
export interface Minute {
  readonly atMs: number
  readonly counts: Metrics
  readonly gauges: Metrics | null
}

/**
 * The data that the metrics service has stored about a network. In each sum, the `sources` metric
 * is the number of sources that contributed.
 */
export interface NetworkMetrics {
  readonly rooms: Iterable<ReportedRoom>
  readonly roomSum: Metrics
  readonly mailboxSum: Metrics
  readonly shardSum: Metrics
  /** The minutes of the last hour, oldest first. */
  readonly minutes: readonly Minute[]
}

export type HistoryPoint = Record<'atMs' | 'peers' | 'rooms', number> &
  ReturnType<typeof summarizeTraffic> &
  ReturnType<typeof summarizeLinks>
export type NetworkHealth = ReturnType<typeof computeHealth>
export type MailStats = ReturnType<typeof computeMailStats>
export type QueueStats = ReturnType<typeof computeBacklog> & {
  readonly mail: MailStats & { readonly staleMsMax: number }
}

export const healthWindowMs = (everyMs: number) =>
  Math.min(HOUR_MS, Math.max(2 * MINUTE_MS, WINDOW_PERIODS * everyMs))

export function computeHealth(network: NetworkMetrics, everyMs: number, nowMs: number) {
  const { roomSum, mailboxSum, shardSum, minutes } = network
  const windowMs = healthWindowMs(everyMs)
  const recent = minutes.filter(({ atMs }) => atMs > nowMs - windowMs)
  const counts = sumMetrics(recent.map((minute) => minute.counts))
  const { peers, peerStatus, peersByRegion, unlisted } = countPeers(network.rooms, nowMs)

  const rooms = roomSum.sources ?? 0
  const members = roomSum.size ?? 0
  const peersPerMember = members === 0 ? 1 : peers / members
  const links = {
    ...summarizeLinks(roomSum),
    oneSided: roomSum.oneSided ?? 0,
    p95RttMs: readPercentile(roomSum, 'linkRtt', 0.95).ms,
  }

  const deliveries = {
    delivered: readCount(counts, 'delivered'),
    failed: readCount(counts, 'undelivered'),
  }
  const hasReports = rooms > 0 || recent.some(({ gauges }) => gauges !== null)

  const { shards = 0, splits = 0, records = 0, bytes = 0 } = shardSum
  const { dropped = 0, dhtGets = 0, dhtFound = 0, dhtPuts = 0 } = counts
  const dhtRequests = { gets: dhtGets, found: dhtFound, puts: dhtPuts }
  const mostFrequent = (kind: string) =>
    Object.fromEntries(listCounts(counts, kind).slice(0, REFUSALS_SHOWN))

  return {
    atMs: nowMs,
    partial: unlisted > 0,
    ...evaluateHealth({ hasReports, ...deliveries, ...links }),
    version: VERSION,
    peers,
    peerStatus,
    rooms,
    meshes: { groups: readCount(roomSum, 'groups'), members: readCount(roomSum, 'groupMembers') },
    links,
    traffic: {
      windowMs,
      ...summarizeTraffic(counts),
      dropped,
      successRate: successRate(deliveries),
    },
    regions: peersByRegion,
    refusals: mostFrequent('refused'),
    dht: { shards, splits, records, bytes, ...dhtRequests, refusals: mostFrequent('dhtRefused') },
    backlog: computeBacklog(roomSum),
    consensus: summarizeConsensus(counts),
    mail: {
      mailboxes: readCount(mailboxSum, 'sources'),
      messages: readCount(mailboxSum, 'depth'),
      bytes: readCount(mailboxSum, 'bytes'),
    },
    history: buildHistory(network, peersPerMember, everyMs, nowMs),
  }
}

/**
 * Counts the distinct peers, in total, by status and by region. `unlisted` is the number of members
 * that large rooms have counted without listing their ids.
 */
function countPeers(rooms: Iterable<ReportedRoom>, nowMs: number) {
  const { regions, statuses, unlisted } = distinctPeers(rooms, nowMs)

  const peerStatus = { healthy: 0, degraded: 0, unhealthy: 0, disconnected: 0, unknown: unlisted }
  for (const status of statuses.values()) {
    peerStatus[status]++
  }

  const peersByRegion: Metrics = {}
  for (const region of regions.values()) {
    addMetric(peersByRegion, region)
  }

  addMetric(peersByRegion, 'unknown', unlisted)

  return { peers: regions.size + unlisted, peerStatus, peersByRegion, unlisted }
}

function summarizeConsensus({ ballots = 0, votes = 0, decisions = 0, decisionMs = 0 }: Metrics) {
  return {
    decisions,
    meanDecisionMs: decisions === 0 ? null : Math.round(decisionMs / decisions),
    participation: fractionOrNull(votes, ballots),
  }
}

const summarizeLinks = (gauges: Metrics) => ({
  direct: readCount(gauges, 'links', 'direct'),
  relay: readCount(gauges, 'links', 'relay'),
  medianRttMs: readPercentile(gauges, 'linkRtt', 0.5).ms,
})

function summarizeTraffic(counts: Metrics, divisor = 1) {
  const count = (kind: string) => Math.round(readCount(counts, kind) / divisor)
  return { messages: count('messages'), bytes: count('bytes'), refused: count('refused') }
}

/**
 * Returns a point of the history chart for each minute since the first report. Rooms send their
 * counts once per period, so traffic is a moving average over that time.
 *
 * The stored gauges count a peer once for each of its rooms. We estimate the number of distinct
 * peers by multiplying that count by the current `peersPerMember` ratio.
 *
 * Gauges are stored only together with counts, so they can be a period old. The last point uses the
 * current gauges instead, so that it agrees with the rest of the response.
 */
function buildHistory(
  { minutes, roomSum }: NetworkMetrics,
  peersPerMember: number,
  everyMs: number,
  nowMs: number,
) {
  const sampled = minutes.filter(({ gauges }) => gauges !== null)
  const spanMs = spanOfReportsMs(everyMs)
  const points: HistoryPoint[] = []

  const firstAtMs = sampled[0]?.atMs ?? Number.POSITIVE_INFINITY

  for (let atMs = firstAtMs; atMs <= nowMs; atMs += MINUTE_MS) {
    const isWithin = (ms: number) => (minute: Minute) =>
      minute.atMs <= atMs && minute.atMs > atMs - ms

    // A minute without a sample uses the latest earlier one, unless its rooms would have expired.
    const stored = sampled.findLast(isWithin(roomLifetimeMs(everyMs)))?.gauges ?? {}
    const isCurrentMinute = atMs + MINUTE_MS > nowMs
    const gauges = isCurrentMinute ? roomSum : stored
    const counts = sumMetrics(minutes.filter(isWithin(spanMs)).map((minute) => minute.counts))

    const { size = 0, sources: rooms = 0 } = gauges
    const peers = Math.round(size * peersPerMember)
    points.push({
      atMs,
      peers,
      rooms,
      ...summarizeTraffic(counts, spanMs / MINUTE_MS),
      ...summarizeLinks(gauges),
    })
  }

  return points
}

/** The measurements from which a network's status is derived. */
export interface Evidence {
  readonly hasReports: boolean
  readonly delivered: number
  readonly failed: number
  readonly medianRttMs: number | null
  readonly p95RttMs: number | null
}

/** Returns the status of a network, with the reasons for it as sentences. */
export function evaluateHealth(evidence: Evidence): {
  readonly status: HealthStatus
  readonly reasons: string[]
} {
  const { hasReports, medianRttMs, p95RttMs } = evidence
  if (!hasReports) {
    return { status: 'unknown', reasons: ['No room has reported recently.'] }
  }

  const success = successRate(evidence) ?? 1
  const isMedianSlow = (medianRttMs ?? 0) > RTT_MEDIAN_HEALTHY_MS
  const isTailSlow = (p95RttMs ?? 0) > RTT_P95_HEALTHY_MS
  const isSlow = isMedianSlow || isTailSlow
  const reasons = [describeDelivery(evidence), describeLatency(evidence, isSlow)]

  if (success < DEGRADED.success) {
    return { status: 'unhealthy', reasons }
  }

  const isDegraded = isSlow || success < HEALTHY.success
  return { status: isDegraded ? 'degraded' : 'healthy', reasons }
}

function describeDelivery(evidence: Evidence): string {
  const messages = evidence.delivered + evidence.failed
  const success = successRate(evidence)
  if (success === null) {
    return `Peers reported ${messages} messages, too few to evaluate the delivery rate.`
  }

  // Rounded down, so that only complete success reads 100 %.
  const percent = Math.floor(success * 1_000) / 10
  return `${percent} % of the ${messages} messages that peers reported were delivered.`
}

function describeLatency({ medianRttMs, p95RttMs }: Evidence, isSlow: boolean): string {
  if (medianRttMs === null) {
    return 'No link has reported its round-trip time.'
  }

  const measured = `median ${medianRttMs} ms, p95 ${p95RttMs} ms`
  const targets = `targets: ${RTT_MEDIAN_HEALTHY_MS} and ${RTT_P95_HEALTHY_MS} ms`
  return isSlow ? `Links are slow: ${measured} (${targets}).` : `Links are fast: ${measured}.`
}

/** Returns null if there are too few messages to tell. */
function successRate({ delivered, failed }: Pick<Evidence, 'delivered' | 'failed'>): number | null {
  return delivered + failed < SUCCESS_MESSAGES_MIN ? null : delivered / (delivered + failed)
}

/** Returns what waits in the priority queues of all clients, from the sum of the rooms' gauges. */
export function computeBacklog(roomSum: Metrics) {
  const queueDepth = byKey(PRIORITIES, (priority) => readCount(roomSum, 'queued', priority))
  const backloggedPeers = readCount(roomSum, 'backlogged')
  return { depth: totalDepth(queueDepth), queueDepth, backloggedPeers }
}

function byKey<Key extends string, Value>(keys: readonly Key[], value: (key: Key) => Value) {
  return Object.fromEntries(keys.map((key) => [key, value(key)])) as Record<Key, Value>
}

/** `sum` is the total of all mailboxes' gauges (`gauges` in protocol/mail/mailbox/machine.ts). */
export function computeMailStats(sum: Metrics, nowMs: number) {
  const countMessages = (priority?: Priority) => ({
    depth: readCount(sum, 'depth', priority),
    accepted: readCount(sum, 'accepted', priority),
    delivered: readCount(sum, 'delivered', priority),
    acknowledged: readCount(sum, 'acknowledged', priority),
    expired: readCount(sum, 'expired', priority),
  })

  const { sources: mailboxes = 0, bytes = 0, known = 0 } = sum

  // Mailboxes report only the hour in which their oldest message arrived, so its age is known only
  // within an hour.
  const hours = listLabels(sum, 'oldestHour').map(Number)
  const ageSince = (hour: number) =>
    hours.length === 0 ? null : Math.max(0, nowMs - hour * HOUR_MS)
  const ages = {
    oldestAgeMs: ageSince(Math.min(...hours) + 1),
    oldestAgeMsMax: ageSince(Math.min(...hours)),
  }

  return {
    mailboxes,
    total: { ...countMessages(), bytes, ...ages, known, refused: readCount(sum, 'refused') },
    priorities: byKey(PRIORITIES, countMessages),
    refused: byKey([...MAIL_REFUSALS], (reason) => readCount(sum, 'refused', reason)),
  }
}
