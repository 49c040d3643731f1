// Decides what a room reports to the metrics service: its members, the links that they reported,
// and its counts.
//
// A room reports whenever its members change. If they do not change, it reports at its first event
// after a reporting period has passed. Counts are attached only once per period and when the room
// empties, because they make the service write a second row. room-state.ts describes what is
// remembered in between.
//
// A member's *condition* is its own view of its health and its backlog. A *group* is a hidden room
// in which some peers of a topic meet, and an *outside link* leads from there to another group.
// An *address* is the number that identifies a member within the room.

import { PRIORITIES } from '../core/base/priority-queue.ts'
import { FULL, take } from '../core/base/token-bucket.ts'
import { addMetric, addMetrics, type Metrics, type SourceState } from '../core/edge/metrics.ts'
import { peerIdText } from '../core/identity/peer-id.ts'
import { addClientCounts } from './client-counts.ts'
import { type ClientReport, CONSENSUS_COUNTS, TRAFFIC_COUNTS } from './client-report.ts'
import { type Condition, conditionRate, EMPTY_QUEUES, NORMAL, totalDepth } from './condition.ts'
import { healthWindowMs } from './health.ts'
import { roomLifetimeMs } from './limits.ts'
import { groupLinkMetrics, linkMetrics } from './link-metrics.ts'
import { mergeLinks } from './merge-links.ts'
import type { OutsideLink, PeerFacts, RegionName, RoomDetail } from './room-detail.ts'
import type { MemberCondition, MemberState, Note, RoomState } from './room-state.ts'
import type { ReportedOutsideLink } from './telemetry.ts'

/**
 * A client's report is dropped if less than this fraction of the reporting period has passed since
 * its previous report. Honest clients wait at least 0.75 periods.
 */
const REPORT_INTERVAL_MIN_PERIODS = 0.5
/** A client's links and condition are dropped if it has not repeated them for this many periods. */
const STALE_AFTER_PERIODS = 3
/** A client's queue counts as at most this long, which is the limit of ten links. */
const QUEUE_DEPTH_MAX = 100_000
/** Maximum number of links to other groups that a group lists. */
const OUTSIDE_LINKS_MAX = 2_000
/**
 * Maximum number of members that a room's report lists by id. Further members are only counted.
 */
export const LISTED_MEMBERS_MAX = 2_000
/**
 * The total length of the user ids in a report, as JSON. It is enough for 2,000 UUIDs. Further
 * members are listed without their user ids.
 */
const USER_IDS_LENGTH_MAX = 80_000
/** Maximum number of disconnected peers that a room remembers. It forgets the oldest first. */
const LOST_PEERS_MAX = 32

export interface MonitoredMember {
  readonly address: number
  readonly peer: Uint8Array
  readonly joinedAtMs: number
  readonly region: RegionName
  readonly userId?: string | undefined
}

export class RoomMonitor {
  readonly #everyMs: number
  readonly #isGroup: boolean
  #state: RoomState = { reportedAtMs: 0, countsSentAtMs: 0, wasComplete: false, counts: {} }
  /** Increases with each note that contains `#state`. */
  #stateVersion = 0
  /** The latest report and the latest condition of each member, keyed by address. */
  readonly #reports = new Map<number, MemberState>()
  readonly #conditions = new Map<number, MemberCondition>()

  constructor(everyMs: number, { isGroup = false } = {}) {
    this.#everyMs = everyMs
    this.#isGroup = isGroup
  }

  /** Returns what must be remembered about one member while the room hibernates. */
  createNote(address: number): Note {
    return { own: this.#reports.get(address), condition: this.#conditions.get(address) }
  }

  /** Like `createNote`, but the note also holds a new version of the room's own state. */
  createNoteWithRoomState(address: number): Required<Note> {
    const { own, condition } = this.createNote(address)
    this.#stateVersion++
    return { own, condition, room: this.#state, version: this.#stateVersion }
  }

  /** Takes back a member's note. Of all copies of the room's state, only the newest counts. */
  restoreNote(address: number, { own, condition, room, version = 0 }: Note): void {
    if (own !== undefined) {
      this.#reports.set(address, own)
    }

    if (condition !== undefined) {
      this.#conditions.set(address, condition)
    }

    if (version > this.#stateVersion) {
      this.#stateVersion = version
      this.#state = { ...this.#state, ...room }
    }
  }

  /** Counts an event in the room, such as a relayed message. */
  count(name: string, amount = 1): void {
    addMetric(this.#state.counts, name, amount)
  }

  /** Records a member's report. Returns false if it arrived too soon after the previous one. */
  receive(
    address: number,
    region: RegionName,
    report: ClientReport,
    nowMs: number,
    outsideLinks: readonly ReportedOutsideLink[] = [],
  ): boolean {
    const previous = this.#reports.get(address)
    const intervalMinMs = this.#everyMs * REPORT_INTERVAL_MIN_PERIODS
    if (previous !== undefined && nowMs - previous.atMs < intervalMinMs) {
      return false
    }

    const links = report.links.map(
      ({ address: otherEnd, direct, roundTripMs = null, ...quality }) =>
        [otherEnd, direct, roundTripMs, quality] as const,
    )
    const { native, delivered, failed, counts } = report
    const traffic = addMetrics({ ...previous?.traffic }, { delivered, failed })

    for (const name of [...TRAFFIC_COUNTS, ...CONSENSUS_COUNTS]) {
      addMetric(traffic, name, counts?.[name] ?? 0)
    }

    const lastReport = { atMs: nowMs, native, traffic, links }
    this.#reports.set(address, this.#isGroup ? { ...lastReport, outsideLinks } : lastReport)

    addClientCounts(this.#state.counts, report, region)
    return true
  }

  /** Records a member's condition. If it has changed, the room should report at once. */
  receiveCondition(
    address: number,
    condition: Condition,
    nowMs: number,
  ): 'changed' | 'unchanged' | 'rate-limited' {
    const previous = this.#conditions.get(address)

    // We allow twice the burst that clients allow themselves, because messages that were sent apart
    // can arrive together.
    const { perSecond, burst } = conditionRate(this.#everyMs)
    const token = take(previous?.paidUntilMs ?? FULL, { perSecond, burst: 2 * burst }, 1, nowMs)
    if (!token.ok) {
      return 'rate-limited'
    }

    const { status } = condition
    const queueDepth = { ...EMPTY_QUEUES }

    for (const priority of PRIORITIES) {
      queueDepth[priority] = Math.min(condition.queueDepth[priority], QUEUE_DEPTH_MAX)
    }

    this.#conditions.set(address, {
      status,
      queueDepth,
      atMs: nowMs,
      paidUntilMs: token.paidUntilMs,
    })

    const previousOrNormal = previous ?? NORMAL
    const hasChanged =
      status !== previousOrNormal.status ||
      totalDepth(queueDepth) !== totalDepth(previousOrNormal.queueDepth)
    return hasChanged ? 'changed' : 'unchanged'
  }

  /**
   * Records that a member has gone. One that was `lost`, which means that it did not say that it
   * was leaving, is listed as disconnected for a while.
   */
  removeMember(
    member: Pick<MonitoredMember, 'address' | 'peer'>,
    departure: 'left' | 'lost',
    nowMs: number,
  ): void {
    this.#reports.delete(member.address)
    this.#conditions.delete(member.address)

    const id = peerIdText(member.peer)
    const lost = (this.#state.lost ?? []).filter(
      ([other, untilMs]) => other !== id && nowMs < untilMs,
    )

    if (departure === 'lost') {
      lost.push([id, nowMs + healthWindowMs(this.#everyMs)])
    }

    this.#state.lost = lost.slice(-LOST_PEERS_MAX)
  }

  /**
   * Returns true if a report is due even without a change of members: after a period, or once all
   * members of a new room have reported. The caller must then report, because it is due only once.
   */
  claimDueReport(memberCount: number, nowMs: number): boolean {
    const state = this.#state
    const isComplete = memberCount > 1 && this.#reports.size === memberCount
    const haveAllJustReported = isComplete && !state.wasComplete
    const isPeriodOver = memberCount > 0 && nowMs - state.reportedAtMs >= this.#everyMs
    if (!haveAllJustReported && !isPeriodOver) {
      return false
    }

    state.wasComplete ||= haveAllJustReported
    state.reportedAtMs = nowMs
    return true
  }

  /** Returns the room's report, and resets the counts that it contains. */
  report(members: readonly MonitoredMember[], nowMs: number): SourceState {
    const state = this.#state
    const detail = this.#buildDetail(members, nowMs)

    const linkGauges = this.#isGroup ? groupLinkMetrics(detail) : linkMetrics(detail)

    // An empty room has no socket in which to keep its counts, so it must send them now.
    const areCountsDue = members.length === 0 || nowMs - state.countsSentAtMs >= this.#everyMs
    const counts = areCountsDue ? addMetrics(this.#takeCounts(nowMs), linkGauges) : undefined

    state.reportedAtMs = nowMs

    // A room that has shrunk this far counts as new again in `claimDueReport`.
    if (members.length < 2) {
      state.wasComplete = false
    }

    const size = members.length
    const group = this.#isGroup ? { groups: 1, groupMembers: size } : {}
    const backlog = this.#backlogGauges(members, nowMs)
    const gauges = size === 0 ? undefined : { ...linkGauges, ...group, ...backlog, size }

    return { gauges, detail, counts, lifetimeMs: roomLifetimeMs(this.#everyMs) }
  }

  #takeCounts(nowMs: number): Metrics {
    const { counts } = this.#state
    this.#state.counts = {}
    this.#state.countsSentAtMs = nowMs
    return counts
  }

  #buildDetail(members: readonly MonitoredMember[], nowMs: number): RoomDetail {
    const listed = members.slice(0, LISTED_MEMBERS_MAX)
    const detail = {
      size: members.length,
      members: this.#listMembers(listed, nowMs),
      links: mergeLinks(
        listed.map(({ address }) => ({
          address,
          links: this.#currentReport(address, nowMs)?.links ?? [],
        })),
      ),
      lost: this.#state.lost ?? [],
    }

    return this.#isGroup
      ? { ...detail, outsideLinks: this.#listOutsideLinks(listed, nowMs) }
      : detail
  }

  #listMembers(listed: readonly MonitoredMember[], nowMs: number): RoomDetail['members'] {
    let userIdsLength = 0

    return listed.map(({ address, peer, region, joinedAtMs, userId }) => {
      const { native = null, traffic } = this.#reports.get(address) ?? {}
      const condition = this.#currentCondition(address, joinedAtMs, nowMs)
      const facts: PeerFacts = traffic === undefined ? condition : { traffic, ...condition }

      userIdsLength += JSON.stringify(userId ?? '').length
      if (userId !== undefined && userIdsLength <= USER_IDS_LENGTH_MAX) {
        facts.userId = userId
      }

      return [peerIdText(peer), region, joinedAtMs, native, facts] as const
    })
  }

  /** Returns true if something that a member sent at this time should have been repeated by now. */
  #isStale(atMs: number, nowMs: number): boolean {
    return nowMs - atMs > this.#everyMs * STALE_AFTER_PERIODS
  }

  /**
   * Returns a member's status and backlog. Clients send a condition only if something is wrong or
   * has changed, so a member without a current one counts as healthy. Its status is unknown only if
   * it has neither joined nor reported for a long time.
   */
  #currentCondition(address: number, joinedAtMs: number, nowMs: number): PeerFacts {
    const condition = this.#conditions.get(address)
    if (condition !== undefined && !this.#isStale(condition.atMs, nowMs)) {
      const { status, queueDepth } = condition
      return totalDepth(queueDepth) > 0 ? { status, queueDepth } : { status }
    }

    const reportedAtMs = this.#reports.get(address)?.atMs ?? joinedAtMs
    const silentForMs = nowMs - Math.max(joinedAtMs, reportedAtMs)
    const isAlive = silentForMs < roomLifetimeMs(this.#everyMs)
    return isAlive ? { status: 'healthy' } : {}
  }

  #backlogGauges(members: readonly MonitoredMember[], nowMs: number): Metrics {
    const gauges: Metrics = {}
    for (const { address, joinedAtMs } of members) {
      const { queueDepth } = this.#currentCondition(address, joinedAtMs, nowMs)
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

  /** Returns a member's last report, unless it is stale. */
  #currentReport(address: number, nowMs: number): MemberState | undefined {
    const report = this.#reports.get(address)
    return report === undefined || this.#isStale(report.atMs, nowMs) ? undefined : report
  }

  /**
   * Lists the members' links to peers in other groups. We see only one end of each, so the metrics
   * service has to match it with the other group's report.
   */
  #listOutsideLinks(listed: readonly MonitoredMember[], nowMs: number): OutsideLink[] {
    const links = listed.flatMap(({ address }, member) => {
      const outsideLinks = this.#currentReport(address, nowMs)?.outsideLinks ?? []
      return outsideLinks.map(({ peer, direct, roundTripMs = null }): OutsideLink => {
        return { member, peer, path: direct ? 'direct' : 'relay', rttMs: roundTripMs }
      })
    })

    return links.slice(0, OUTSIDE_LINKS_MAX)
  }
}
