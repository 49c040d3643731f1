// Collects a room's metrics, and decides when the room sends them to the metrics service.
//
// Each member sends the room a periodic *report* of its traffic and links. The room combines these
// with the counts of its own events into a *summary*. It sends one whenever its members change, and
// otherwise at its first event after a reporting period has passed. Joins that follow each other
// closely share a summary.
//
// A room that hibernates keeps only a small *note* on each member's socket (room-state.ts). The
// room's own state has no other place, so it is saved in one of those notes.

import { addMetric, addMetrics, type Metrics, type SourceState } from '../core/edge/metrics.ts'
import { peerIdText } from '../core/identity/peer-id.ts'
import { addClientCounts } from './client-counts.ts'
import type { ClientReport } from './client-report.ts'
import type { Condition } from './condition.ts'
import { healthWindowMs } from './health.ts'
import { roomLifetimeMs } from './limits.ts'
import { groupLinkMetrics, linkMetrics } from './link-metrics.ts'
import {
  listLinks,
  listMembers,
  listOutsideLinks,
  type MonitoredMember,
  sumQueues,
} from './member-lists.ts'
import { type ConditionOutcome, MemberReports } from './member-reports.ts'
import type { RegionName, RoomDetail } from './room-detail.ts'
import type { Note, RoomState } from './room-state.ts'
import type { ReportedOutsideLink } from './telemetry.ts'

/** Maximum number of members that a summary lists by id. Further members are only counted. */
export const LISTED_MEMBERS_MAX = 2_000
/** Maximum number of disconnected peers that a room remembers. It forgets the oldest first. */
const LOST_PEERS_MAX = 32
/**
 * Joins within this time after a summary wait for the room's first event after it. That needs no
 * timer, which would keep the room awake, because members send their first report within a minute.
 */
const JOIN_WINDOW_MS = 30_000
/** Up to this size, a room reports each join at once. */
const SMALL_ROOM_MAX = 2

export class RoomMonitor {
  readonly #periodMs: number
  /** True for the hidden rooms in which a topic's peers meet. Their links also lead outside. */
  readonly #isGroup: boolean
  readonly #reports: MemberReports
  /**
   * `reportedAtMs` is the time of the last summary. `wasComplete` is set once all members have
   * reported, and cleared when fewer than two are left.
   */
  #state: RoomState = { reportedAtMs: 0, countsSentAtMs: 0, wasComplete: false, counts: {} }
  /** Increases with each note that contains `#state`. */
  #stateVersion = 0

  constructor(periodMs: number, { isGroup = false } = {}) {
    this.#periodMs = periodMs
    this.#isGroup = isGroup
    this.#reports = new MemberReports(periodMs)
  }

  // ---- hibernation ------------------------------------------------------------------------------

  /** `address` is the number that identifies a member within the room. */
  createNote(address: number): Note {
    return this.#reports.toNote(address)
  }

  /** Like `createNote`, but the note also holds a new version of the room's own state. */
  createNoteWithRoomState(address: number): Note & { readonly room: RoomState } {
    this.#stateVersion++
    return { ...this.createNote(address), room: this.#state, version: this.#stateVersion }
  }

  /** Takes back a member's note. Of all copies of the room's state, only the newest counts. */
  restoreNote(address: number, note: Note): void {
    this.#reports.restore(address, note)

    const { room, version = 0 } = note
    if (version > this.#stateVersion) {
      this.#stateVersion = version
      this.#state = { ...this.#state, ...room }
    }
  }

  // ---- collecting -------------------------------------------------------------------------------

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
    const keptOutsideLinks = this.#isGroup ? outsideLinks : undefined
    const isAccepted = this.#reports.recordReport(address, report, keptOutsideLinks, nowMs)
    if (isAccepted) {
      addClientCounts(this.#state.counts, report, region)
    }

    return isAccepted
  }

  /** Records a member's own view of its health. After `changed`, the caller sends a summary. */
  receiveCondition(address: number, condition: Condition, nowMs: number): ConditionOutcome {
    return this.#reports.recordCondition(address, condition, nowMs)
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
    this.#reports.forget(member.address)

    const id = peerIdText(member.peer)
    const lost = (this.#state.lost ?? []).filter(
      ([otherId, listedUntilMs]) => otherId !== id && nowMs < listedUntilMs,
    )

    if (departure === 'lost') {
      const listedUntilMs = nowMs + healthWindowMs(this.#periodMs)
      lost.push([id, listedUntilMs])
    }

    this.#state.lost = lost.slice(-LOST_PEERS_MAX)
  }

  // ---- summaries --------------------------------------------------------------------------------

  /**
   * Records a join. Returns true if the caller must send a summary now, and false if
   * `claimDueSummary` will ask for it later.
   */
  recordJoin(memberCount: number, nowMs: number): boolean {
    // A period that is shorter than the window asks for a live view, as in development.
    const mayWait = memberCount > SMALL_ROOM_MAX && this.#periodMs > JOIN_WINDOW_MS
    if (!mayWait || nowMs - this.#state.reportedAtMs >= JOIN_WINDOW_MS) {
      return true
    }

    this.#state.hasUnlistedJoin = true
    return false
  }

  /**
   * Returns true if a summary is due even without a change of members. That restarts the period, so
   * the caller must then send one.
   */
  claimDueSummary(memberCount: number, nowMs: number): boolean {
    const intervalMs = this.#state.hasUnlistedJoin ? JOIN_WINDOW_MS : this.#periodMs
    const isPeriodOver = memberCount > 0 && nowMs - this.#state.reportedAtMs >= intervalMs

    // A new room's links are known once all members have reported. We show them without delay.
    const isComplete = memberCount > 1 && this.#reports.reporterCount === memberCount
    const isFirstFullSummary = isComplete && !this.#state.wasComplete
    if (isFirstFullSummary) {
      this.#state.wasComplete = true
    }

    const isDue = isPeriodOver || isFirstFullSummary
    if (isDue) {
      this.#state.reportedAtMs = nowMs
    }

    return isDue
  }

  /** Returns the room's summary, resets the counts that it contains, and restarts the period. */
  takeSummary(members: readonly MonitoredMember[], nowMs: number): SourceState {
    const size = members.length
    const isEmpty = size === 0
    const detail = this.#buildDetail(members, nowMs)

    // Gauges describe the room as it is now.
    const linkGauges = this.#isGroup ? groupLinkMetrics(detail) : linkMetrics(detail)
    const groupGauges = this.#isGroup ? { groups: 1, groupMembers: size } : {}
    const queueGauges = sumQueues(members, this.#reports, nowMs)
    const gauges = isEmpty ? undefined : { ...linkGauges, ...groupGauges, ...queueGauges, size }

    // Counts make the service write a second row, so they are sent only once per period. An empty
    // room has no note in which to keep them, so it must send them now.
    const areCountsDue = isEmpty || nowMs - this.#state.countsSentAtMs >= this.#periodMs

    // Counts add up over time. They include one sample of the link gauges for each period.
    const counts = areCountsDue ? addMetrics(this.#takeCounts(nowMs), linkGauges) : undefined

    this.#state.reportedAtMs = nowMs
    this.#state.hasUnlistedJoin = undefined

    // A room that has shrunk this far counts as new again in `claimDueSummary`.
    if (size < 2) {
      this.#state.wasComplete = false
    }

    return { gauges, detail, counts, lifetimeMs: roomLifetimeMs(this.#periodMs) }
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
      members: listMembers(listed, this.#reports, nowMs),
      links: listLinks(listed, this.#reports, nowMs),
      lost: this.#state.lost ?? [],
    }

    if (!this.#isGroup) {
      return detail
    }

    return { ...detail, outsideLinks: listOutsideLinks(listed, this.#reports, nowMs) }
  }
}
