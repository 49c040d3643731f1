// Builds the responses of /network/health and /network/queue/stats from a network's metrics.
// `everyMs` is the reporting period.

import { PRIORITIES, type Priority } from '../../core/base/containers/priority-queue.ts'
import { HOUR_MS, MINUTE_MS } from '../../core/base/units.ts'
import { VERSION } from '../../core/base/version.ts'
import { addMetric, type Metrics, sumMetrics } from '../../core/edge/metrics.ts'
import { describeVerdict, type Verdict } from '../../core/edge/verdict.ts'
import { MAIL_REFUSALS } from '../../mail/put-request.ts'
import { HEALTHY, type QueueDepth, SUCCESS_MESSAGES_MIN, totalDepth } from './condition.ts'
import { periodInWholeMinutesMs, quietReportMs, roomLifetimeMs } from './limits.ts'
import {
  countMembers,
  countSources,
  fractionOrNull,
  listLabels,
  listLargestFirst,
  readMetric,
  readPercentile,
} from './metrics.ts'
import type { PeerStatus, ReportedRoom } from './room-detail.ts'
import { distinctPeers } from './topology.ts'

/**
 * Number of reporting periods over which health is evaluated. The window is at least two minutes
 * and at most an hour.
 */
const WINDOW_PERIODS = 5
const REFUSALS_SHOWN = 12
/**
 * These depend on counts and measurements that quiet sources report late, or can include peers that
 * have vanished from a room which has not woken since.
 */
const ESTIMATED_FIELDS = [
  'peers',
  'peerStatus',
  'rooms',
  'meshes',
  'regions',
  'links',
  'backlog',
  'traffic',
  'consensus',
  'dht.gets',
  'dht.found',
  'history',
]

/**
 * One minute of a network's history. `gauges` is the sum over its rooms before the minute's first
 * report, and is null if no room reported in that minute.
 */
export interface Minute {
  readonly atMs: number
  readonly counts: Metrics
  readonly gauges: Metrics | null
}

/** What the metrics service has stored about a network. Each sum adds up gauges. */
export interface NetworkMetrics {
  readonly rooms: Iterable<ReportedRoom>
  readonly roomSum: Metrics
  readonly mailboxSum: Metrics
  readonly shardSum: Metrics
  /** The minutes of the last hour, oldest first. */
  readonly minutes: readonly Minute[]
  /** When the service last dropped a report of any network, or up to a period earlier. */
  readonly droppedAtMs?: number | undefined
}

interface TrafficSummary {
  readonly messages: number
  readonly bytes: number
  readonly refused: number
}

interface LinkSummary {
  /** The number of links on each path. */
  readonly direct: number
  readonly relay: number
  readonly medianRttMs: number | null
}

interface DhtSummary {
  readonly shards: number
  readonly splits: number
  readonly records: number
  readonly bytes: number
  readonly gets: number
  readonly found: number
  readonly puts: number
  readonly refusals: Metrics
}

interface ConsensusSummary {
  readonly decisions: number
  readonly meanDecisionMs: number | null
  readonly participation: number | null
}

interface MailSummary {
  readonly mailboxes: number
  readonly messages: number
  readonly bytes: number
}

/** One minute of the history chart. Its traffic is per minute. */
export interface HistoryPoint extends TrafficSummary, LinkSummary {
  readonly atMs: number
  readonly peers: number
  readonly rooms: number
}

export interface NetworkHealth extends Rating {
  readonly atMs: number
  /** True if some rooms are too large to list all of their members. */
  readonly partial: boolean
  /** True if the service has recently dropped reports, so that any figure may be off. */
  readonly incomplete: boolean
  /** The fields that are estimates. */
  readonly estimated: string[]
  readonly quietReportMs: number
  readonly version: typeof VERSION
  readonly peers: number
  readonly peerStatus: Record<PeerStatus, number>
  readonly rooms: number
  /** The totals of the topics' groups. */
  readonly meshes: { readonly groups: number; readonly members: number }
  readonly links: LinkSummary & {
    /** The links that only one of their two ends has reported. */
    readonly oneSided: number
    readonly p95RttMs: number | null
  }
  readonly traffic: TrafficSummary & {
    readonly windowMs: number
    readonly dropped: number
    readonly successRate: number | null
  }
  /** The number of peers in each region. */
  readonly regions: Metrics
  readonly refusals: Metrics
  readonly dht: DhtSummary
  readonly backlog: ClientQueues
  readonly consensus: ConsensusSummary
  readonly mail: MailSummary
  readonly history: HistoryPoint[]
}

export const healthWindowMs = (everyMs: number) =>
  Math.min(HOUR_MS, Math.max(2 * MINUTE_MS, WINDOW_PERIODS * everyMs))

export function computeHealth(
  network: NetworkMetrics,
  everyMs: number,
  nowMs: number,
): NetworkHealth {
  const { roomSum, mailboxSum, shardSum, minutes, droppedAtMs } = network
  const windowMs = healthWindowMs(everyMs)
  const recent = minutes.filter(({ atMs }) => atMs > nowMs - windowMs)
  const counts = sumMetrics(recent.map((minute) => minute.counts))
  const { peers, peerStatus, peersByRegion, unlisted } = countPeers(network.rooms, nowMs)

  const rooms = countSources(roomSum)
  const members = countMembers(roomSum)
  const peersPerMember = members === 0 ? 1 : peers / members
  const links = {
    ...summarizeLinks(roomSum),
    oneSided: readMetric(roomSum, 'oneSided'),
    p95RttMs: readPercentile(roomSum, 'linkRtt', 0.95).ms,
  }

  const deliveries = {
    delivered: readMetric(counts, 'delivered'),
    failed: readMetric(counts, 'undelivered'),
  }

  return {
    atMs: nowMs,
    partial: unlisted > 0,
    incomplete:
      droppedAtMs !== undefined && nowMs - droppedAtMs < roomLifetimeMs(everyMs) + everyMs,
    estimated: ESTIMATED_FIELDS,
    quietReportMs: quietReportMs(everyMs),
    ...evaluateHealth({
      expectsReports: everyMs > 0,
      hasPeers: peers > 0,
      ...deliveries,
      ...links,
    }),
    version: VERSION,
    peers,
    peerStatus,
    rooms,
    meshes: { groups: readMetric(roomSum, 'groups'), members: readMetric(roomSum, 'groupMembers') },
    links,
    traffic: {
      windowMs,
      ...summarizeTraffic(counts),
      dropped: readMetric(counts, 'dropped'),
      successRate: successRate(deliveries),
    },
    regions: peersByRegion,
    refusals: mostFrequent(counts, 'refused'),
    dht: summarizeDht(shardSum, counts),
    backlog: computeClientQueues(roomSum),
    consensus: summarizeConsensus(counts),
    mail: summarizeMail(mailboxSum),
    history: buildHistory(network, peersPerMember, everyMs, nowMs),
  }
}

/**
 * Counts the distinct peers, in total, by status and by region. `unlisted` is the number of members
 * that large rooms have counted without listing their ids.
 */
function countPeers(rooms: Iterable<ReportedRoom>, nowMs: number) {
  const { count, regionById, statusById, unlistedCount: unlisted } = distinctPeers(rooms, nowMs)

  const peerStatus = { healthy: 0, degraded: 0, unhealthy: 0, disconnected: 0, unknown: unlisted }
  for (const status of statusById.values()) {
    peerStatus[status]++
  }

  const peersByRegion: Metrics = {}
  for (const region of regionById.values()) {
    addMetric(peersByRegion, region)
  }

  addMetric(peersByRegion, 'unknown', unlisted)

  return { peers: count, peerStatus, peersByRegion, unlisted }
}

function mostFrequent(counts: Metrics, kind: string): Metrics {
  return Object.fromEntries(listLargestFirst(counts, kind).slice(0, REFUSALS_SHOWN))
}

function summarizeDht(shardSum: Metrics, counts: Metrics): DhtSummary {
  return {
    shards: readMetric(shardSum, 'shards'),
    splits: readMetric(shardSum, 'splits'),
    records: readMetric(shardSum, 'records'),
    bytes: readMetric(shardSum, 'bytes'),
    gets: readMetric(counts, 'dhtGets'),
    found: readMetric(counts, 'dhtFound'),
    puts: readMetric(counts, 'dhtPuts'),
    refusals: mostFrequent(counts, 'dhtRefused'),
  }
}

function summarizeMail(mailboxSum: Metrics): MailSummary {
  return {
    mailboxes: countSources(mailboxSum),
    messages: readMetric(mailboxSum, 'depth'), // A mailbox's depth is the messages that wait in it.
    bytes: readMetric(mailboxSum, 'bytes'),
  }
}

function summarizeConsensus(counts: Metrics): ConsensusSummary {
  const decisions = readMetric(counts, 'decisions')
  const decisionMs = readMetric(counts, 'decisionMs')
  const votesCast = readMetric(counts, 'votes')
  const votesRequested = readMetric(counts, 'ballots')

  return {
    decisions,
    meanDecisionMs: decisions === 0 ? null : Math.round(decisionMs / decisions),
    participation: fractionOrNull(votesCast, votesRequested),
  }
}

const summarizeLinks = (gauges: Metrics): LinkSummary => ({
  direct: readMetric(gauges, 'links', 'direct'),
  relay: readMetric(gauges, 'links', 'relay'),
  medianRttMs: readPercentile(gauges, 'linkRtt', 0.5).ms,
})

function summarizeTraffic(counts: Metrics, minuteCount = 1): TrafficSummary {
  const count = (kind: string) => Math.round(readMetric(counts, kind) / minuteCount)
  return { messages: count('messages'), bytes: count('bytes'), refused: count('refused') }
}

/**
 * Returns the sum of a network's room gauges at the end of the minute that begins at `atMs`. Gauges
 * change only with a report, so that is the next sample, or else the current sum.
 */
export function findGaugesAfter(
  { minutes, roomSum }: Pick<NetworkMetrics, 'minutes' | 'roomSum'>,
  atMs: number,
  everyMs: number,
  nowMs: number,
): Metrics {
  const next = minutes.find((minute) => minute.gauges !== null && minute.atMs > atMs)

  // Any room of that minute would have reported again by then.
  const isTooLate = (next?.atMs ?? nowMs) > atMs + MINUTE_MS + roomLifetimeMs(everyMs)
  return isTooLate ? {} : (next?.gauges ?? roomSum)
}

/**
 * Returns a point of the history chart for each minute since the first report. Traffic is a moving
 * average over one period, and appears when it is reported.
 *
 * The stored gauges count a peer once for each of its rooms. We estimate the number of distinct
 * peers by multiplying that count by the current `peersPerMember` ratio.
 */
function buildHistory(
  network: NetworkMetrics,
  peersPerMember: number,
  everyMs: number,
  nowMs: number,
): HistoryPoint[] {
  const { minutes } = network
  const averagingMs = periodInWholeMinutesMs(everyMs)

  const first = minutes.find(({ gauges }) => gauges !== null)
  if (first === undefined) {
    return []
  }

  const points: HistoryPoint[] = []
  for (let atMs = first.atMs; atMs <= nowMs; atMs += MINUTE_MS) {
    const gauges = findGaugesAfter(network, atMs, everyMs, nowMs)
    const averaged = minutesInWindow(minutes, atMs, averagingMs)
    const counts = sumMetrics(averaged.map((minute) => minute.counts))

    points.push({
      atMs,
      peers: Math.round(countMembers(gauges) * peersPerMember),
      rooms: countSources(gauges),
      ...summarizeTraffic(counts, averagingMs / MINUTE_MS),
      ...summarizeLinks(gauges),
    })
  }

  return points
}

function minutesInWindow(minutes: readonly Minute[], endMs: number, windowMs: number): Minute[] {
  return minutes.filter(({ atMs }) => atMs <= endMs && atMs > endMs - windowMs)
}

// ---- the status ---------------------------------------------------------------------------------

// A network is healthy or degraded, by the delivery rate and the latency that its peers report.
// Peers can lie, so only the verdict on the edge can make it unhealthy.

export const HEALTH_STATUSES = ['healthy', 'degraded', 'unhealthy', 'unknown'] as const
export type HealthStatus = (typeof HEALTH_STATUSES)[number]

/** Maximum median and p95 round-trip times of a healthy network. */
const RTT_MEDIAN_HEALTHY_MS = HEALTHY.roundTripMs
const RTT_P95_HEALTHY_MS = 1_500

interface Deliveries {
  readonly delivered: number
  readonly failed: number
}

/** The measurements from which a network's status is derived. */
export interface Evidence extends Deliveries {
  /** False if the operator has turned off the reports of rooms. */
  readonly expectsReports: boolean
  readonly hasPeers: boolean
  readonly medianRttMs: number | null
  readonly p95RttMs: number | null
}

interface Rating {
  readonly status: HealthStatus
  /** The reasons for the status, as sentences. */
  readonly reasons: string[]
}

export function evaluateHealth(evidence: Evidence): Rating {
  const { expectsReports, hasPeers, medianRttMs, p95RttMs } = evidence
  if (!expectsReports) {
    return { status: 'unknown', reasons: ['Rooms do not report, because REPORT_EVERY_MS is 0.'] }
  }

  if (!hasPeers) {
    const hadMessages = evidence.delivered + evidence.failed > 0
    const delivery = hadMessages ? [describeDelivery(evidence)] : []
    const reasons = ['The edge is up, and no peer is in a room.', ...delivery]
    return { status: 'healthy', reasons }
  }

  const success = successRate(evidence) ?? 1
  const isMedianSlow = (medianRttMs ?? 0) > RTT_MEDIAN_HEALTHY_MS
  const isTailSlow = (p95RttMs ?? 0) > RTT_P95_HEALTHY_MS
  const isSlow = isMedianSlow || isTailSlow
  const reasons = [describeDelivery(evidence), describeLatency(evidence, isSlow)]

  const isDegraded = isSlow || success < HEALTHY.success
  return { status: isDegraded ? 'degraded' : 'healthy', reasons }
}

/** Adds the verdict on the edge, which overrules what a network's peers have reported. */
export function applyVerdict<Health extends Rating>(
  health: Health,
  verdict: Verdict,
): Health & Pick<Verdict, 'parts'> {
  const { parts } = verdict
  if (verdict.status !== 'ok') {
    const status = verdict.status === 'unknown' ? 'unknown' : 'unhealthy'
    return { ...health, parts, status, reasons: [describeVerdict(verdict)] }
  }

  const degraded = Object.values(parts).filter(({ status }) => status === 'degraded')
  const notes = degraded.map(({ reason }) => `Some ${reason}.`)
  return { ...health, parts, reasons: [...health.reasons, ...notes] }
}

export function rateWithoutReports(verdict: Verdict) {
  return applyVerdict<Rating>({ status: 'unknown', reasons: [] }, verdict)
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
function successRate({ delivered, failed }: Deliveries): number | null {
  return delivered + failed < SUCCESS_MESSAGES_MIN ? null : delivered / (delivered + failed)
}

// ---- queues -------------------------------------------------------------------------------------

// Messages wait in the queues of clients, and in mailboxes. A queue's depth is the number of
// messages in it.

interface ClientQueues {
  /** The total of all priorities. */
  readonly depth: number
  /** The depth of each priority. */
  readonly queueDepth: QueueDepth
  /** The number of clients that have messages waiting. */
  readonly backloggedPeers: number
}

export interface QueueStats extends ClientQueues {
  readonly mail: ReturnType<typeof computeMailStats> & {
    /** How old these numbers may be. The metrics service adds this, because it caches the sum. */
    readonly staleMsMax: number
  }
}

/** Returns what waits in the priority queues of all clients, from the sum of the rooms' gauges. */
export function computeClientQueues(roomSum: Metrics): ClientQueues {
  const depthByPriority = byKey(PRIORITIES, (priority) => readMetric(roomSum, 'queued', priority))

  return {
    depth: totalDepth(depthByPriority),
    queueDepth: depthByPriority,
    backloggedPeers: readMetric(roomSum, 'backlogged'),
  }
}

function byKey<Key extends string, Value>(keys: readonly Key[], value: (key: Key) => Value) {
  return Object.fromEntries(keys.map((key) => [key, value(key)])) as Record<Key, Value>
}

/** `sum` is the total of all mailboxes' gauges (`gauges` in protocol/mail/mailbox/machine.ts). */
export function computeMailStats(sum: Metrics, nowMs: number) {
  const countMessages = (priority?: Priority) => ({
    depth: readMetric(sum, 'depth', priority),
    accepted: readMetric(sum, 'accepted', priority),
    delivered: readMetric(sum, 'delivered', priority),
    acknowledged: readMetric(sum, 'acknowledged', priority),
    expired: readMetric(sum, 'expired', priority),
  })

  const oldestAge = estimateOldestAge(sum, nowMs)

  return {
    mailboxes: countSources(sum),
    total: {
      ...countMessages(),
      bytes: readMetric(sum, 'bytes'),
      oldestAgeMs: oldestAge?.minMs ?? null,
      oldestAgeMsMax: oldestAge?.maxMs ?? null,
      known: readMetric(sum, 'known'), // Duplicates, which were sent to a mailbox more than once.
      refused: readMetric(sum, 'refused'),
    },
    priorities: byKey(PRIORITIES, countMessages),
    refused: byKey([...MAIL_REFUSALS], (reason) => readMetric(sum, 'refused', reason)),
  }
}

/**
 * Returns the lowest and highest possible age of the oldest message. They are an hour apart,
 * because mailboxes report only the hour in which their oldest message arrived.
 */
function estimateOldestAge(
  sum: Metrics,
  nowMs: number,
): { minMs: number; maxMs: number } | undefined {
  const hours = listLabels(sum, 'oldestHour').map(Number)
  if (hours.length === 0) {
    return undefined
  }

  const sinceHourBeganMs = nowMs - Math.min(...hours) * HOUR_MS
  return {
    minMs: Math.max(0, sinceHourBeganMs - HOUR_MS),
    maxMs: Math.max(0, sinceHourBeganMs),
  }
}
