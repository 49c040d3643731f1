// Remembers what each member of a room last said about itself, and limits how often it may do so.
//
// A member sends a *report* of its traffic and links once per reporting period. It sends its
// *condition*, which is its own view of its health and its queues, only if something is wrong or
// has changed. An *address* is the number that identifies a member within the room.

import { PRIORITIES } from '../core/base/priority-queue.ts'
import { FULL_BUCKET, take } from '../core/base/token-bucket.ts'
import { addMetric, addMetrics } from '../core/edge/metrics.ts'
import { LINK_QUEUE_MESSAGES_MAX } from '../core/link/limits.ts'
import { type ClientReport, CONSENSUS_COUNTS, TRAFFIC_COUNTS } from './client-report.ts'
import { type Condition, conditionRate, EMPTY_QUEUES, NORMAL, totalDepth } from './condition.ts'
import { roomLifetimeMs } from './limits.ts'
import { packMemberLink } from './merge-links.ts'
import type { PeerFacts } from './room-detail.ts'
import type { LastCondition, LastReport, Note } from './room-state.ts'
import type { ReportedOutsideLink } from './telemetry.ts'

/**
 * A client's report is dropped if less than this fraction of the reporting period has passed since
 * its previous report. Honest clients wait at least 0.75 periods.
 */
const REPORT_INTERVAL_MIN_PERIODS = 0.5
/** A client's links and condition are dropped if it has not repeated them for this many periods. */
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
   * Returns false if the report arrived too soon after the previous one. `outsideLinks` are the
   * member's links to peers that are not in this room.
   */
  recordReport(
    address: number,
    report: ClientReport,
    outsideLinks: readonly ReportedOutsideLink[] | undefined,
    nowMs: number,
  ): boolean {
    const previous = this.#reports.get(address)
    const intervalMinMs = this.#periodMs * REPORT_INTERVAL_MIN_PERIODS
    if (previous !== undefined && nowMs - previous.atMs < intervalMinMs) {
      return false
    }

    // `native` is true if all of the member's cryptography uses native implementations.
    const { native, delivered, failed, counts } = report
    const traffic = addMetrics({ ...previous?.traffic }, { delivered, failed })
    for (const name of [...TRAFFIC_COUNTS, ...CONSENSUS_COUNTS]) {
      addMetric(traffic, name, counts?.[name] ?? 0)
    }

    const latest = { atMs: nowMs, native, traffic, links: report.links.map(packMemberLink) }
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
    return report === undefined || this.#isStale(report.atMs, nowMs) ? undefined : report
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

  /** Returns true if something that a member sent at this time should have been repeated by now. */
  #isStale(atMs: number, nowMs: number): boolean {
    return nowMs - atMs > this.#periodMs * STALE_AFTER_PERIODS
  }
}
