// Adds reported counts of events to the current minute of the metrics service's history. The
// service has no timer for its upkeep, so these writes also trigger the hourly clean-up and the
// check of the alert thresholds.

import { MINUTE_MS } from '../../protocol/core/base/units.ts'
import { addMetrics, type Metrics } from '../../protocol/core/edge/metrics.ts'
import { countSources, readMetric } from '../../protocol/monitoring/metrics.ts'
import type { Tables } from '../core/tables.ts'
import type { Alerting } from './alerting.ts'
import { pruneAttempts } from './attempt-table.ts'
import type { HistoryTable } from './history-table.ts'
import type { SourceTable } from './source-table.ts'
import type { NetworkCounts } from './waiting-counts.ts'

/** Minimum interval between two checks of the alert thresholds. */
const ALERT_CHECK_MS = 5_000
/** Sampling reads a row for each room, so a network with this many is sampled once a minute. */
const MANY_ROOMS = 50

export class HistoryWriter {
  readonly #tables: Tables
  readonly #history: HistoryTable
  readonly #sources: SourceTable
  readonly #alerting: Alerting
  #alertsCheckedAtMs = 0

  constructor(tables: Tables, history: HistoryTable, sources: SourceTable, alerting: Alerting) {
    this.#tables = tables
    this.#history = history
    this.#sources = sources
    this.#alerting = alerting
  }

  /**
   * With `shouldSampleRooms`, the minute also gets new *gauges*: the sum of the current values,
   * such as the number of members, that the network's rooms have reported.
   */
  write({ network, counts }: NetworkCounts, { shouldSampleRooms = false } = {}): void {
    const nowMs = Date.now()
    this.#cleanUpHourly(nowMs)

    const minute = this.#history.readForUpdate(MINUTE_MS, nowMs, network)
    addMetrics(minute.counts, counts)

    const hasSampleOfManyRooms = minute.gauges !== null && countSources(minute.gauges) >= MANY_ROOMS
    if (shouldSampleRooms && !hasSampleOfManyRooms) {
      minute.gauges = this.#sources.sum('room', network, nowMs)
    }

    this.#history.save(minute)
    this.#checkAlertsIfDue(counts, nowMs)
  }

  /** Once an hour, the history rolls its minutes up into hours. We then prune the other tables. */
  #cleanUpHourly(nowMs: number): void {
    const hasRolledUp = this.#history.rollUp(nowMs)
    if (hasRolledUp) {
      this.#sources.deleteExpired(nowMs)
      pruneAttempts(this.#tables)
    }
  }

  /** A report with errors always triggers a check, because the next one may be hours away. */
  #checkAlertsIfDue(counts: Metrics, nowMs: number): void {
    const hasErrors = readMetric(counts, 'errors') > 0
    if (!hasErrors && nowMs - this.#alertsCheckedAtMs < ALERT_CHECK_MS) {
      return
    }

    this.#alertsCheckedAtMs = nowMs
    this.#alerting.check(nowMs)
  }
}
