// Builds the response of /network/health from a network's metrics. Rooms, mailboxes and DHT shards
// report to the metrics service once per *period* (`everyMs`). Their *gauges* are current values,
// such as the number of members, and their *counts* are the events since the previous report.

import { HOUR_MS, MINUTE_MS } from '../core/base/units.ts'
import { VERSION } from '../core/base/version.ts'
import { addMetric, type Metrics, sumMetrics } from '../core/edge/metrics.ts'
import { evaluateHealth, successRate } from './health-status.ts'
import { periodInWholeMinutesMs, roomLifetimeMs } from './limits.ts'
import { fractionOrNull, listCounts, readCount, readPercentile } from './metrics.ts'
import { distinctPeers } from './peers.ts'
import { computeBacklog } from './queue-stats.ts'
import type { ReportedRoom } from './room-detail.ts'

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

/** One minute of the history chart. */
export interface HistoryPoint {
  readonly atMs: number
  readonly peers: number
  readonly rooms: number
  /** The traffic per minute. */
  readonly messages: number
  readonly bytes: number
  readonly refused: number
  /** The number of links on each path. */
  readonly direct: number
  readonly relay: number
  readonly medianRttMs: number | null
}

export type NetworkHealth = ReturnType<typeof computeHealth>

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
    // The links that only one of their two ends has reported.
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
  const { count, regions, statuses, unlisted } = distinctPeers(rooms, nowMs)

  const peerStatus = { healthy: 0, degraded: 0, unhealthy: 0, disconnected: 0, unknown: unlisted }
  for (const status of statuses.values()) {
    peerStatus[status]++
  }

  const peersByRegion: Metrics = {}
  for (const region of regions.values()) {
    addMetric(peersByRegion, region)
  }

  addMetric(peersByRegion, 'unknown', unlisted)

  return { peers: count, peerStatus, peersByRegion, unlisted }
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

function summarizeTraffic(counts: Metrics, minuteCount = 1) {
  const count = (kind: string) => Math.round(readCount(counts, kind) / minuteCount)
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

    const { size: members = 0, sources: rooms = 0 } = gauges
    const peers = Math.round(members * peersPerMember)
    points.push({
      atMs,
      peers,
      rooms,
      ...summarizeTraffic(counts, averagingMs / MINUTE_MS),
      ...summarizeLinks(gauges),
    })
  }

  return points
}

function minutesInWindow(minutes: readonly Minute[], endMs: number, windowMs: number): Minute[] {
  return minutes.filter(({ atMs }) => atMs <= endMs && atMs > endMs - windowMs)
}
