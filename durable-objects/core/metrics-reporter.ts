// Sends the state of an object to the metrics service. The object, called a *source*, calls
// `scheduleReport` whenever its state changes, and changes in quick succession share one report.
//
// Waiting for more changes takes a timer, which keeps the object awake, and one second of that
// costs about as much as one report. So a few changes in a row are each sent immediately. This
// works like a token bucket: each reported change postpones the next report by a second, and a
// source that has been quiet has up to two seconds of credit.

import type { Payer } from '../../protocol/core/edge/budget/budget.ts'
import {
  METRICS_SERVICE,
  type SourceId,
  type SourceService,
  type SourceState,
} from '../../protocol/core/edge/metrics.ts'
import { type ReportSettings, reportEveryMs } from '../../protocol/core/edge/report-period.ts'
import { type ServiceEnv, serviceClient } from '../../protocol/core/edge/service-object.ts'
import { EdgeObject } from './edge-object.ts'
import { logFailure } from './log-failure.ts'

export interface MetricsEnv extends ServiceEnv, ReportSettings {}

/** The delay that each reported change adds before the next report. */
const DELAY_PER_CHANGE_MS = 1_000
/** With this much credit, three consecutive reports need no timer. */
const CREDIT_MAX_MS = 2_000
/**
 * A change reaches the service within this time, or within the reporting period if that is shorter.
 */
const DELAY_MAX_MS = 30_000
/**
 * Delays between retries of a failed report. If the last retry fails too, the report is sent with
 * the next change.
 */
const RETRY_DELAYS_MS = [1_000, 5_000]

export class MetricsReporter {
  /** The reporting period. If metrics are turned off, the period is 0 and nothing is sent. */
  readonly everyMs: number
  readonly #send: (state: SourceState, payer?: Payer) => Promise<void>
  readonly #read: () => SourceState
  #unreportedChanges = 0
  /** The account of whoever caused the latest change. The next report is charged to it. */
  #payer: Payer
  /** The earliest time of the next report. If it lies in the past, the difference is credit. */
  #nextReportAtMs = 0
  #isSending = false

  /** `read` is called for each report, and returns the state at that moment. */
  constructor(env: MetricsEnv, source: SourceId, read: () => SourceState) {
    const hasService = EdgeObject.features.some(({ services }) => services?.[METRICS_SERVICE])
    this.everyMs = hasService ? reportEveryMs(env) : 0
    this.#send = (state, payer) =>
      serviceClient<SourceService>(env, METRICS_SERVICE).report(source, state, payer)
    this.#read = read
  }

  /**
   * Schedules a report. `payer` identifies who caused the change. It is undefined if the report was
   * already paid for as part of a write. A large source passes a `weight` above 1, so that it
   * reports less often.
   */
  scheduleReport(payer: Payer, weight = 1): void {
    this.#payer = payer
    this.#unreportedChanges += weight

    if (this.everyMs > 0 && !this.#isSending) {
      void this.#sendChanges()
    }
  }

  /**
   * Removes this source from the metrics service permanently. Rejects if the service does not
   * confirm the removal.
   */
  async remove(): Promise<void> {
    if (this.everyMs > 0) {
      await this.#send({ gauges: undefined })
    }
  }

  /** Only one report is in flight at a time, so an older state cannot overwrite a newer one. */
  async #sendChanges(): Promise<void> {
    this.#isSending = true

    let failures = 0
    while (this.#unreportedChanges > 0) {
      const waitMs = this.#nextReportAtMs - Date.now()

      // Awaiting even when there is no delay lets the event that caused the change finish first.
      const delay = waitMs > 0 ? scheduler.wait(Math.min(waitMs, this.everyMs)) : undefined
      await delay

      this.#delayNextReport()
      this.#unreportedChanges = 0

      try {
        await this.#send(this.#read(), this.#payer)
      } catch (error) {
        const retryMs = RETRY_DELAYS_MS[failures]
        failures++

        if (retryMs === undefined) {
          logFailure('metrics could not be reported', error)
          break
        }

        // Counting the failure as a change makes the loop send the report again.
        this.#unreportedChanges++
        this.#nextReportAtMs = Date.now() + retryMs
      }
    }

    this.#isSending = false
  }

  /** Charges the changes in this report to the credit, and postpones the next one by the rest. */
  #delayNextReport(): void {
    const nowMs = Date.now()
    const creditMs = Math.min(Math.max(nowMs - this.#nextReportAtMs, 0), CREDIT_MAX_MS)
    const delayMs = Math.min(this.#unreportedChanges * DELAY_PER_CHANGE_MS, DELAY_MAX_MS)

    this.#nextReportAtMs = nowMs + delayMs - creditMs
  }
}
