// Builds the response of /network/health from a network's metrics. Rooms, mailboxes and DHT shards
// report to the metrics service once per *period* (`everyMs`). Their *gauges* are current values,
// such as the number of members, and their *counts* are the events since the previous report.

import { HOUR_MS, MINUTE_MS } from '../core/base/units.ts'
import { VERSION } from '../core/base/version.ts'
import { addMetric, type Metrics, sumMetrics } from '../core/edge/metrics.ts'
import { evaluateHealth, successRate, type Verdict } from './health-status.ts'
import { periodInWholeMinutesMs, roomLifetimeMs } from './limits.ts'
import {
  countMembers,
  countSources,
  fractionOrNull,
  listLargestFirst,
  readMetric,
  readPercentile,
} from './metrics.ts'
import { distinctPeers } from './peers.ts'
import { type ClientQueues, computeClientQueues } from './queue-stats.ts'
import type { PeerStatus, ReportedRoom } from './room-detail.ts'

/**
 * Number of reporting periods over which health is evaluated. The window is at least two minutes
 * and at most an hour.
 */
const WINDOW_PERIODS = 5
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

/** What the metrics service has stored about a network. Each sum adds up gauges. */
export interface NetworkMetrics {
  readonly rooms: Iterable<ReportedRoom>
  readonly roomSum: Metrics
  readonly mailboxSum: Metrics
  readonly shardSum: Metrics
  /** The minutes of the last hour, oldest first. */
  readonly minutes: readonly Minute[]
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

export interface NetworkHealth extends Verdict {
  readonly atMs: number
  /** True if some rooms are too large to list all of their members. */
  readonly partial: boolean
  readonly version: typeof VERSION
  readonly peers: number
  readonly peerStatus: Record<PeerStatus, number>
  readonly rooms: number
  /** A topic's mesh is made up of hidden rooms called groups. These are their totals. */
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
  const { roomSum, mailboxSum, shardSum, minutes } = network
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
  const hasReports = rooms > 0 || recent.some(({ gauges }) => gauges !== null)

  return {
    atMs: nowMs,
    partial: unlisted > 0,
    ...evaluateHealth({ expectsReports: everyMs > 0, hasReports, ...deliveries, ...links }),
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
): HistoryPoint[] {
  const sampled = minutes.filter(({ gauges }) => gauges !== null)
  const averagingMs = periodInWholeMinutesMs(everyMs)

  const [first] = sampled
  if (first === undefined) {
    return []
  }

  const points: HistoryPoint[] = []
  for (let atMs = first.atMs; atMs <= nowMs; atMs += MINUTE_MS) {
    // A minute without gauges uses the latest earlier ones, unless their rooms would have expired.
    const stored = minutesInWindow(sampled, atMs, roomLifetimeMs(everyMs)).at(-1)?.gauges ?? {}
    const isCurrentMinute = atMs + MINUTE_MS > nowMs
    const gauges = isCurrentMinute ? roomSum : stored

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
