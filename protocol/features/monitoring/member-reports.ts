// Remembers what each member of a room last said about itself, and limits how often it may do so. A
// member sends its condition only if something is wrong or has changed.
//
// A room loses its memory when it hibernates, except for a small attachment on each socket. This
// state is therefore kept there, as one note per socket. The room's own state has no other place,
// so it is saved in one of those notes.

import { PRIORITIES } from '../../core/base/containers/priority-queue.ts'
import { FULL_BUCKET, take } from '../../core/base/token-bucket.ts'
import { addMetric, addMetrics, type Metrics } from '../../core/edge/metrics.ts'
import { LINK_QUEUE_MESSAGES_MAX } from '../../core/link/limits.ts'
import { NOTE_LENGTH_MAX } from '../../rooms/server/limits.ts'
import { type ClientReport, CONSENSUS_COUNTS, TRAFFIC_COUNTS } from './client-report.ts'
import { type Condition, conditionRate, EMPTY_QUEUES, NORMAL, totalDepth } from './condition.ts'
import { EXTRA_REPORTS_BURST, roomLifetimeMs } from './limits.ts'
import { type MemberLink, packMemberLink } from './links.ts'
import type { PeerFacts } from './room-detail.ts'
import type { ReportedOutsideLink } from './telemetry.ts'

interface LastReport {
  readonly atMs: number
  /** The token bucket for the member's reports, as the time at which it is full again. */
  readonly paidUntilMs: number
  /** True if all of the member's cryptography uses native implementations. */
  readonly native: boolean
  /** The sum of all reports since the member joined. */
  readonly traffic: Metrics
  readonly links: readonly MemberLink[]
  /** Its links to peers in other rooms. Present only in a group. */
  readonly outsideLinks?: readonly ReportedOutsideLink[]
}

/** How healthy a member last said that its connections were. */
interface LastCondition extends Condition {
  readonly atMs: number
  /**
   * A token bucket limits how often the member may send its condition. It is stored as this one
   * number: the time at which the bucket will be full again.
   */
  readonly paidUntilMs: number
}

/** A peer that recently lost its connection, and until when it is shown as disconnected. */
type LostPeer = readonly [id: string, untilMs: number]

export interface RoomState {
  /** When the room last sent a summary. */
  reportedAtMs: number
  /** When a summary was last due, as opposed to caused by a change of members or of their health. */
  claimedAtMs: number
  /** When a summary last included a sample of the links in its counts. */
  sampledAtMs: number
  /** When a refusal or a failed delivery last caused a summary. */
  failedAtMs: number
  /** Set while the room has something that should not wait for the next heartbeat. */
  hasNews?: true | undefined
  /** True once every member has reported. The room then sends one summary ahead of time. */
  wasComplete: boolean
  /** The events that have not been sent to the metrics service yet. */
  counts: Metrics
  lost?: readonly LostPeer[]
}

/** What one socket's attachment holds: its member's last report, and perhaps the room's state. */
export interface Note {
  /** The last report of this socket's member. */
  readonly own?: LastReport | undefined
  readonly condition?: LastCondition | undefined
  readonly room?: RoomState
  /** The version of `room`. Several notes may hold a copy, and the highest version counts. */
  readonly version?: number
}

/**
 * Encodes a note for a socket's attachment, which has a size limit. If the note is too long, the
 * member's links are left out. Should the room then hibernate, it knows those links only from the
 * reports of their other ends, until this member reports again.
 *
 * Without links, a note always fits: there are few lost peers, and the counts have a fixed set of
 * names. test/features/monitoring/reports/attachment-size.test.ts checks the largest one.
 */
export function encodeNote(note: Note): string {
  const text = JSON.stringify(note)
  if (text.length <= NOTE_LENGTH_MAX) {
    return text
  }

  const own = note.own && { ...note.own, links: [], outsideLinks: [] }
  return JSON.stringify({ ...note, own })
}

/**
 * The rate limit for a member's reports. It covers a periodic and an extra report in each period,
 * the last report of a visit, and reports that were sent apart but arrive together.
 */
const reportRate = (periodMs: number) => ({
  perSecond: 2_000 / periodMs,
  burst: 2 * EXTRA_REPORTS_BURST,
})
/** A client's condition is dropped if it has not repeated it for this many periods. */
const STALE_AFTER_PERIODS = 3
/** A client can lie, so each of its queues counts as at most ten full links. */
const QUEUE_DEPTH_MAX = 10 * LINK_QUEUE_MESSAGES_MAX

export type ConditionOutcome = 'changed' | 'unchanged' | 'rate-limited'

export class MemberReports {
  readonly #periodMs: number
  readonly #reports = new Map<number, LastReport>()
  readonly #conditions = new Map<number, LastCondition>()

  constructor(periodMs: number) {
    this.#periodMs = periodMs
  }

  /** The number of members that have sent a report. */
  get reporterCount(): number {
    return this.#reports.size
  }

  /** Returns what to save while the room hibernates: the member's `own` report and condition. */
  toNote(address: number): Note {
    return { own: this.#reports.get(address), condition: this.#conditions.get(address) }
  }

  restore(address: number, note: Note): void {
    if (note.own !== undefined) {
      this.#reports.set(address, note.own)
    }

    if (note.condition !== undefined) {
      this.#conditions.set(address, note.condition)
    }
  }

  forget(address: number): void {
    this.#reports.delete(address)
    this.#conditions.delete(address)
  }

  /**
   * Returns false if the member has exceeded its rate limit. `outsideLinks` are the
   * member's links to peers that are not in this room.
   */
  recordReport(
    address: number,
    report: ClientReport,
    outsideLinks: readonly ReportedOutsideLink[] | undefined,
    nowMs: number,
  ): boolean {
    const previous = this.#reports.get(address)
    const rateLimit = take(
      previous?.paidUntilMs ?? FULL_BUCKET,
      reportRate(this.#periodMs),
      1,
      nowMs,
    )
    if (!rateLimit.ok) {
      return false
    }

    // `native` is true if all of the member's cryptography uses native implementations.
    const { native, delivered, failed, counts } = report
    const traffic = addMetrics({ ...previous?.traffic }, { delivered, failed })
    for (const name of [...TRAFFIC_COUNTS, ...CONSENSUS_COUNTS]) {
      addMetric(traffic, name, counts?.[name] ?? 0)
    }

    const links = report.links.map(packMemberLink)
    const latest = { atMs: nowMs, paidUntilMs: rateLimit.paidUntilMs, native, traffic, links }
    this.#reports.set(address, outsideLinks === undefined ? latest : { ...latest, outsideLinks })
    return true
  }

  recordCondition(address: number, condition: Condition, nowMs: number): ConditionOutcome {
    const previous = this.#conditions.get(address)
    const rateLimit = this.#takeConditionToken(previous, nowMs)
    if (!rateLimit.ok) {
      return 'rate-limited'
    }

    const queueDepth = { ...EMPTY_QUEUES }
    for (const priority of PRIORITIES) {
      queueDepth[priority] = Math.min(condition.queueDepth[priority], QUEUE_DEPTH_MAX)
    }

    const { status } = condition
    const { paidUntilMs } = rateLimit
    this.#conditions.set(address, { status, queueDepth, atMs: nowMs, paidUntilMs })

    const before = previous ?? NORMAL
    const hasChanged =
      status !== before.status || totalDepth(queueDepth) !== totalDepth(before.queueDepth)
    return hasChanged ? 'changed' : 'unchanged'
  }

  lastReport(address: number): LastReport | undefined {
    return this.#reports.get(address)
  }

  /** Returns a member's last report, unless it is stale. */
  currentReport(address: number, nowMs: number): LastReport | undefined {
    const report = this.#reports.get(address)
    const isCurrent = report !== undefined && nowMs - report.atMs <= roomLifetimeMs(this.#periodMs)
    return isCurrent ? report : undefined
  }

  /**
   * Returns a member's status and queues. A member without a current condition counts as healthy if
   * it has joined or reported recently. After a longer silence, the result has no status.
   */
  currentCondition(address: number, joinedAtMs: number, nowMs: number): PeerFacts {
    const condition = this.#conditions.get(address)
    if (condition !== undefined && !this.#isStale(condition.atMs, nowMs)) {
      const { status, queueDepth } = condition
      return totalDepth(queueDepth) > 0 ? { status, queueDepth } : { status }
    }

    const reportedAtMs = this.#reports.get(address)?.atMs ?? joinedAtMs
    const silentForMs = nowMs - Math.max(joinedAtMs, reportedAtMs)
    const isAlive = silentForMs < roomLifetimeMs(this.#periodMs)
    return isAlive ? { status: 'healthy' } : {}
  }

  /**
   * We allow twice the burst that clients allow themselves, because messages that were sent apart
   * can arrive together.
   */
  #takeConditionToken(previous: LastCondition | undefined, nowMs: number) {
    const { perSecond, burst } = conditionRate(this.#periodMs)

    // A token bucket is stored as the time at which it will be full again.
    const paidUntilMs = previous?.paidUntilMs ?? FULL_BUCKET
    return take(paidUntilMs, { perSecond, burst: 2 * burst }, 1, nowMs)
  }

  /** Returns true if a condition that was sent at this time should have been repeated by now. */
  #isStale(atMs: number, nowMs: number): boolean {
    return nowMs - atMs > this.#periodMs * STALE_AFTER_PERIODS
  }
}
