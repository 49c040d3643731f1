// Decides what a room reports to the metrics service: its members, the links that they reported,
// and its counts.
//
// A room reports whenever its members change. If they do not change, it reports at its first event
// after a reporting period has passed. Counts are attached only once per period and when the room
// empties, because they make the service write a second row. Rooms hibernate between events, so all
// state is plain JSON, which the host stores in socket attachments.

import { PRIORITIES } from '../core/base/priority-queue.ts'
import { FULL, take } from '../core/base/token-bucket.ts'
import { addMetric, addMetrics, type Metrics, type SourceState } from '../core/edge/metrics.ts'
import type { Region } from '../core/edge/regions.ts'
import { peerIdText } from '../core/identity/peer-id.ts'
import type { LinkQuality } from '../core/link/link-meter.ts'
import { NOTE_LENGTH_MAX } from '../core/room/server/limits.ts'
import {
  type ClientCounts,
  type ClientReport,
  CONSENSUS_COUNTS,
  COUNTED_ERRORS,
  cappedCount,
  TRAFFIC_COUNTS,
} from './client-report.ts'
import { type Condition, conditionRate, EMPTY_QUEUES, NORMAL, totalDepth } from './condition.ts'
import { healthWindowMs } from './health.ts'
import { roomLifetimeMs } from './limits.ts'
import { addRoundTrip } from './metrics.ts'
import type { ReportedOutsideLink } from './telemetry.ts'
import type { Link, OutsideLink, PeerFacts, RegionName, RoomDetail } from './topology.ts'

/**
 * A client's report is dropped if less than this fraction of the reporting period has passed since
 * its previous report. Honest clients wait at least 0.75 periods.
 */
const REPORT_EARLIEST = 0.5
/** A client's links and condition are dropped if it has not repeated them for this many periods. */
const LINK_LIFETIME_PERIODS = 3
/**
 * A report contributes at most this many messages to the totals, so that one dishonest client among
 * a hundred busy ones shifts the success rate by at most 1%.
 */
export const REPORT_MESSAGES_MAX = 1_000
/** A report contributes at most this many decisions, and each of them this much time. */
const REPORT_DECISIONS_MAX = 200
const DECISION_MS_MAX = 60_000
/** A client's queue counts as at most this long, which is the limit of ten links. */
const QUEUE_DEPTH_MAX = 100_000
/** Maximum number of links to other groups that a group lists. */
const OUTSIDE_LINKS_MAX = 2_000
/**
 * Maximum number of members that a room's report lists by id. Further members are only counted.
 */
export const LISTED_MEMBERS_MAX = 2_000
/**
 * A room lists at most this many links, and the quality of fewer still, so that its report always
 * fits into one row.
 */
const LISTED_LINKS_MAX = 24_000
const LINK_QUALITIES_MAX = 2_000
/**
 * The total length of the user ids in a report, as JSON. It is enough for 2,000 UUIDs. Further
 * members are listed without their user ids.
 */
const USER_IDS_LENGTH_MAX = 80_000
/** Maximum number of disconnected peers that a room remembers. It forgets the oldest first. */
const LOST_PEERS_MAX = 32
/** The time that a link spent on one path is capped at a day. */
const PATH_SECONDS_MAX = 86_400
/** The number of breadth-first searches used to estimate a room's diameter. */
const DIAMETER_SEARCHES = 8

export interface MonitoredMember {
  readonly address: number
  readonly peer: Uint8Array
  readonly joinedAtMs: number
  readonly region: Region | ''
  readonly userId?: string | undefined
}

type MemberLink = readonly [
  address: number,
  isDirect: boolean,
  rttMs: number | null,
  quality?: LinkQuality,
]

/** The last report of a member. */
export interface MemberState {
  readonly atMs: number
  readonly native: boolean
  /** The sum of all reports since the member joined. */
  readonly traffic: Metrics
  readonly links: readonly MemberLink[]
  readonly outsideLinks?: readonly ReportedOutsideLink[]
}

/** The last condition of a member, and the state of its rate limit. */
export interface MemberCondition extends Condition {
  readonly atMs: number
  readonly paidUntilMs: number
}

export interface RoomState {
  reportedAtMs: number
  countsSentAtMs: number
  /** True once there has been a moment at which every member had reported. */
  wasComplete: boolean
  counts: Metrics
  lost?: NonNullable<RoomDetail['lost']>
}

/** What one socket's attachment holds: its member's last report, and perhaps the room's state. */
export interface Note {
  readonly own?: MemberState | undefined
  readonly condition?: MemberCondition | undefined
  readonly room?: RoomState
  readonly version?: number
}

/**
 * If both parts are near their limits, the member's links are left out. Should the room hibernate,
 * they then count as one-sided until the member's next report.
 */
export function encodeNote(note: Note): string {
  const text = JSON.stringify(note)
  if (text.length <= NOTE_LENGTH_MAX) {
    return text
  }

  const own = note.own && { ...note.own, links: [], outsideLinks: [] }
  return JSON.stringify({ ...note, own })
}

export class RoomMonitor {
  readonly #everyMs: number
  readonly #isGroup: boolean
  readonly state: RoomState = { reportedAtMs: 0, countsSentAtMs: 0, wasComplete: false, counts: {} }
  /** The latest report of each member, keyed by address. */
  readonly members = new Map<number, MemberState>()
  readonly conditions = new Map<number, MemberCondition>()

  /** `isGroup` is true for the hidden rooms in which the peers of a topic mesh meet. */
  constructor(everyMs: number, isGroup = false) {
    this.#everyMs = everyMs
    this.#isGroup = isGroup
  }

  /** Records a member's report. Returns false if it arrived too soon after the previous one. */
  receive(
    address: number,
    region: RegionName,
    report: ClientReport,
    nowMs: number,
    outsideLinks: readonly ReportedOutsideLink[] = [],
  ): boolean {
    const before = this.members.get(address)
    if (before !== undefined && nowMs - before.atMs < this.#everyMs * REPORT_EARLIEST) {
      return false
    }

    const links = report.links.map(
      ({ address, direct, roundTripMs = null, ...quality }) =>
        [address, direct, roundTripMs, quality] as const,
    )
    const { native, delivered, failed, counts } = report
    const traffic = addMetrics({ ...before?.traffic }, { delivered, failed })

    for (const name of [...TRAFFIC_COUNTS, ...CONSENSUS_COUNTS]) {
      addMetric(traffic, name, counts?.[name] ?? 0)
    }

    this.members.set(address, {
      atMs: nowMs,
      native,
      traffic,
      links,
      ...(this.#isGroup && { outsideLinks }),
    })

    addClientCounts(this.state.counts, report, region)
    return true
  }

  /** Records a member's condition. If it has changed, the room should report at once. */
  receiveCondition(
    address: number,
    condition: Condition,
    nowMs: number,
  ): 'changed' | 'unchanged' | 'rate-limited' {
    const before = this.conditions.get(address)

    // Twice the client's burst, because the network can bunch its messages.
    const { perSecond, burst } = conditionRate(this.#everyMs)
    const paid = take(before?.paidUntilMs ?? FULL, { perSecond, burst: 2 * burst }, 1, nowMs)
    if (!paid.ok) {
      return 'rate-limited'
    }

    const { status } = condition
    const queueDepth = { ...EMPTY_QUEUES }

    for (const priority of PRIORITIES) {
      queueDepth[priority] = Math.min(condition.queueDepth[priority], QUEUE_DEPTH_MAX)
    }

    this.conditions.set(address, { status, queueDepth, atMs: nowMs, paidUntilMs: paid.paidUntilMs })

    const known = before ?? NORMAL
    const hasChanged =
      status !== known.status || totalDepth(queueDepth) !== totalDepth(known.queueDepth)
    return hasChanged ? 'changed' : 'unchanged'
  }

  /**
   * Records that a member has gone. It counts as disconnected if it did not say that it was
   * leaving.
   */
  removed(
    member: Pick<MonitoredMember, 'address' | 'peer'>,
    wasLost: boolean,
    nowMs: number,
  ): void {
    this.members.delete(member.address)
    this.conditions.delete(member.address)

    const id = peerIdText(member.peer)
    const lost = (this.state.lost ?? []).filter(
      ([other, untilMs]) => other !== id && nowMs < untilMs,
    )

    if (wasLost) {
      lost.push([id, nowMs + healthWindowMs(this.#everyMs)])
    }

    this.state.lost = lost.slice(-LOST_PEERS_MAX)
  }

  /**
   * Returns true if a report is due even without a change of members: after a period, or once all
   * members of a new room have reported.
   */
  takeDue(memberCount: number, nowMs: number): boolean {
    const { state } = this
    const becameComplete =
      !state.wasComplete && memberCount > 1 && this.members.size === memberCount
    const isPeriodOver = memberCount > 0 && nowMs - state.reportedAtMs >= this.#everyMs
    if (!becameComplete && !isPeriodOver) {
      return false
    }

    state.wasComplete ||= becameComplete
    state.reportedAtMs = nowMs
    return true
  }

  /** Returns the room's report, and resets the counts that it contains. */
  report(all: readonly MonitoredMember[], nowMs: number): SourceState {
    const { state } = this
    const listed = all.slice(0, LISTED_MEMBERS_MAX)
    let userIdsLength = 0
    const members = listed.map(({ address, peer, region, joinedAtMs, userId }) => {
      const { native = null, traffic } = this.members.get(address) ?? {}
      const facts: PeerFacts = {
        ...(traffic && { traffic }),
        ...this.#conditionOf(address, joinedAtMs, nowMs),
      }
      userIdsLength += JSON.stringify(userId ?? '').length

      if (userId !== undefined && userIdsLength <= USER_IDS_LENGTH_MAX) {
        facts.userId = userId
      }

      return [peerIdText(peer), region || 'unknown', joinedAtMs, native, facts] as const
    })

    const detail = {
      size: all.length,
      members,
      links: this.#links(listed, nowMs),
      lost: state.lost ?? [],
      ...(this.#isGroup && { outsideLinks: this.#outsideLinks(listed, nowMs) }),
    }

    // A group sees only a part of its mesh, so a gap in that part does not prove a partition.
    const links = linkMetrics(detail, !this.#isGroup)
    const group = this.#isGroup && { groups: 1, groupMembers: all.length }
    const hasCounts = all.length === 0 || nowMs - state.countsSentAtMs >= this.#everyMs
    const counts = hasCounts ? addMetrics(state.counts, links) : undefined
    state.reportedAtMs = nowMs

    if (hasCounts) {
      Object.assign(state, { counts: {}, countsSentAtMs: nowMs })
    }

    if (all.length < 2) {
      state.wasComplete = false
    }

    const backlog = this.#backlogOf(all, nowMs)
    const gauges =
      all.length === 0 ? undefined : { ...links, ...group, ...backlog, size: all.length }
    return { gauges, detail, counts, lifetimeMs: roomLifetimeMs(this.#everyMs) }
  }

  /**
   * A join is a successful exchange, and a client says within seconds if anything is wrong. So a
   * member is healthy from the start, and unknown only once it has long been silent.
   */
  #conditionOf(address: number, joinedAtMs: number, nowMs: number): PeerFacts {
    const isRecent = (atMs = -Infinity) => nowMs - atMs < roomLifetimeMs(this.#everyMs)

    const condition = this.conditions.get(address)
    if (
      condition !== undefined &&
      nowMs - condition.atMs <= this.#everyMs * LINK_LIFETIME_PERIODS
    ) {
      const { status, queueDepth } = condition
      return totalDepth(queueDepth) > 0 ? { status, queueDepth } : { status }
    }

    const isAlive = isRecent(joinedAtMs) || isRecent(this.members.get(address)?.atMs)
    return isAlive ? { status: 'healthy' } : {}
  }

  #backlogOf(members: readonly MonitoredMember[], nowMs: number): Metrics {
    const gauges: Metrics = {}
    for (const { address, joinedAtMs } of members) {
      const { queueDepth } = this.#conditionOf(address, joinedAtMs, nowMs)
      if (queueDepth === undefined) {
        continue
      }

      addMetric(gauges, 'backlogged')

      for (const priority of PRIORITIES) {
        addMetric(gauges, `queued ${priority}`, queueDepth[priority])
      }
    }

    return gauges
  }

  /** Only the metrics service can match the two ends of these links, which are in two groups. */
  #outsideLinks(listed: readonly MonitoredMember[], nowMs: number): OutsideLink[] {
    const links = listed.flatMap(({ address }, member) => {
      const { atMs = -Infinity, outsideLinks = [] } = this.members.get(address) ?? {}
      if (nowMs - atMs > this.#everyMs * LINK_LIFETIME_PERIODS) {
        return []
      }

      return outsideLinks.map(({ peer, direct, roundTripMs = null }): OutsideLink => {
        return { member, peer, path: direct ? 'direct' : 'relay', rttMs: roundTripMs }
      })
    })

    return links.slice(0, OUTSIDE_LINKS_MAX)
  }

  /**
   * Merges the reports from both ends of each link. A link counts as relayed if either end says so.
   * The shorter of the two round-trip times is used, so that a single peer cannot make a link look
   * slow.
   */
  #links(listed: readonly MonitoredMember[], nowMs: number): Link[] {
    const indexOf = new Map(listed.map(({ address }, index) => [address, index]))
    const merged = new Map<number, Link>()

    for (const [from, { address }] of listed.entries()) {
      const report = this.members.get(address)
      if (report === undefined || nowMs - report.atMs > this.#everyMs * LINK_LIFETIME_PERIODS) {
        continue
      }

      // Duplicate links are removed, because a member that reported a link twice would otherwise
      // appear to be both of its ends.
      const distinct = new Map(report.links.map((link) => [link[0], link]))
      for (const [other, isDirect, rttMs, own] of distinct.values()) {
        const to = indexOf.get(other)
        if (to === undefined || to === from) {
          continue
        }

        const [a, b] = [Math.min(from, to), Math.max(from, to)]
        const first = merged.get(a * LISTED_MEMBERS_MAX + b)
        const [, , firstPath = 'direct', firstRttMs = null, , firstQuality] = first ?? []
        const bestMs =
          rttMs === null || firstRttMs === null
            ? (rttMs ?? firstRttMs)
            : Math.min(rttMs, firstRttMs)
        const path = isDirect ? firstPath : 'relay'
        const quality = merged.size < LINK_QUALITIES_MAX ? mergeQuality(own, firstQuality) : {}
        merged.set(a * LISTED_MEMBERS_MAX + b, [a, b, path, bestMs, first === undefined, quality])
      }
    }

    return [...merged.values()].slice(0, LISTED_LINKS_MAX)
  }
}

/** Each end measures its own direction, and a link is only as good as its worse direction. */
function mergeQuality(one: LinkQuality = {}, other: LinkQuality = {}): LinkQuality {
  const worse = {
    jitterMs: Math.max,
    loss: Math.max,
    bandwidthKbps: Math.min,
    reliability: Math.min,
  }

  const entries = (Object.keys(worse) as (keyof LinkQuality)[]).flatMap((name) => {
    const known = [one[name], other[name]].filter((value) => value !== undefined)
    return known.length === 0 ? [] : [[name, worse[name](...known)]]
  })

  return Object.fromEntries(entries)
}

export function addClientCounts(sum: Metrics, report: ClientReport, region: string): void {
  const { delivered, failed, counts = {} } = report
  const scale = Math.min(1, REPORT_MESSAGES_MAX / Math.max(1, delivered + failed))
  addMetric(sum, `delivered ${region}`, Math.round(delivered * scale))
  addMetric(sum, `undelivered ${region}`, Math.round(failed * scale))
  addMetric(sum, `lossy ${region}`, Number(failed > 0))

  const watchedMs = cappedCount(counts, 'watchedMs')
  const offlineMs = Math.min(watchedMs, cappedCount(counts, 'offlineMs'))
  addMetric(sum, `watchedMs ${region}`, watchedMs)
  addMetric(sum, `offlineMs ${region}`, offlineMs)
  addMetric(sum, `interrupted ${region}`, Number(offlineMs > 0))

  for (const path of ['direct', 'relay'] as const) {
    const ended = cappedCount(counts, `${path}Ended`)
    addMetric(sum, `ended ${path}`, ended)
    addMetric(
      sum,
      `lastedS ${path}`,
      Math.min(ended * PATH_SECONDS_MAX, counts[`${path}Seconds`] ?? 0),
    )
  }

  for (const code of COUNTED_ERRORS) {
    addMetric(sum, `clientError ${code}`, cappedCount(counts, code))
  }

  addConsensusCounts(sum, counts)
}

/** Caps the counts like all others, but keeps the ratios between them. */
function addConsensusCounts(sum: Metrics, counts: ClientCounts): void {
  const { ballots = 0, votes = 0, decisions = 0, decisionMs = 0 } = counts

  if (ballots > 0) {
    const counted = Math.min(ballots, REPORT_DECISIONS_MAX)
    addMetric(sum, 'ballots', counted)
    addMetric(sum, 'votes', Math.round(counted * Math.min(1, votes / ballots)))
  }

  if (decisions > 0) {
    const counted = Math.min(decisions, REPORT_DECISIONS_MAX)
    const meanMs = Math.min(decisionMs / decisions, DECISION_MS_MAX)
    addMetric(sum, 'decisions', counted)
    addMetric(sum, 'decisionMs', Math.round(counted * meanMs))
  }
}

/**
 * Describes the links of a room and the shape of its graph. A link that only one end reported is
 * counted as `oneSided` and left out of all other metrics.
 */
export function linkMetrics({ members, links }: RoomDetail, withShape = true): Metrics {
  const metrics: Metrics = {}
  const neighbours = members.map((): number[] => [])

  for (const [a, b, path, rttMs, oneSided] of links) {
    addMetric(metrics, oneSided ? 'oneSided' : `links ${path}`)

    if (oneSided) {
      continue
    }

    neighbours[a]?.push(b)
    neighbours[b]?.push(a)

    const regions = [members[a]?.[1], members[b]?.[1]].sort().join('/')
    if (rttMs !== null) {
      addRoundTrip(metrics, 'linkRtt', regions, rttMs)
    }
  }

  // A member without links may not have reported yet, so it does not prove a partition.
  if (!withShape || neighbours.length < 2 || neighbours.some((each) => each.length === 0)) {
    return metrics
  }

  const diameter = diameterOf(neighbours)
  addMetric(metrics, diameter === undefined ? 'rooms split' : 'rooms whole')

  if (diameter !== undefined) {
    addMetric(metrics, `diameter ${diameter}`)
  }

  return metrics
}

/**
 * Returns a lower bound for the diameter, or undefined if the graph is partitioned. It runs several
 * breadth-first searches, each starting at the farthest node that the previous one reached.
 */
export function diameterOf(neighbours: readonly (readonly number[])[]): number | undefined {
  let [diameter, start] = [0, 0]
  for (let search = 0; search < Math.min(DIAMETER_SEARCHES, neighbours.length); search++) {
    const distances = new Map([[start, 0]])

    // Iterating a Map also visits the entries that are added meanwhile.
    for (const [node, distance] of distances) {
      for (const next of neighbours[node] ?? []) {
        if (!distances.has(next)) {
          distances.set(next, distance + 1)
        }
      }

      start = node
      diameter = Math.max(diameter, distance)
    }

    if (distances.size < neighbours.length) {
      return undefined
    }
  }

  return diameter
}
