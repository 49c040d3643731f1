// Sends the state of an object, called a *source*, to the metrics service. The source calls
// `scheduleReport` whenever its state changes. Nothing is sent while it does not change.
//
// After a quiet period, the first three changes are each reported at once. Further changes wait and
// share a report. Waiting keeps the object awake, and one second of that costs about as much as one
// report, which is why we do not wait from the start.

import type { Payer } from '../../protocol/core/edge/allowance/payer.ts'
import {
  METRICS_SERVICE,
  type SourceId,
  type SourceService,
  type SourceState,
} from '../../protocol/core/edge/metrics.ts'
import { type ReportSettings, reportEveryMs } from '../../protocol/core/edge/report-period.ts'
import { type ServiceEnv, serviceClient } from '../../protocol/core/edge/service-object.ts'
import { deployment } from './deployment.ts'
import { logFailure } from './log-failure.ts'

export interface MetricsEnv extends ServiceEnv, ReportSettings {}

/** The delay that each reported change adds before the next report. */
const DELAY_PER_CHANGE_MS = 1_000
/** With this much credit, three consecutive reports need no timer. */
const CREDIT_MAX_MS = 2_000
/** However many changes a report covers, it delays the next one by no more than this. */
const DELAY_MAX_MS = 30_000
/**
 * Delays between retries of a failed report. If the last retry fails too, the report is sent with
 * the next change.
 */
const RETRY_DELAYS_MS = [1_000, 5_000]

/** The state with which the service deletes a source. */
const REMOVED: SourceState = { gauges: undefined }

/** Spaces reports out. A source earns credit while it is quiet, and spends it to skip delays. */
class Throttle {
  #nextReportAtMs = 0

  waitMs(nowMs: number): number {
    return Math.max(0, this.#nextReportAtMs - nowMs)
  }

  recordReport(changes: number, nowMs: number): void {
    const quietMs = Math.max(0, nowMs - this.#nextReportAtMs)
    const creditMs = Math.min(quietMs, CREDIT_MAX_MS)
    const delayMs = Math.min(changes * DELAY_PER_CHANGE_MS, DELAY_MAX_MS)

    this.#nextReportAtMs = nowMs + delayMs - creditMs
  }
}

export class MetricsReporter {
  /** The edge's reporting period, which no report waits longer than. 0 turns metrics off. */
  readonly everyMs: number
  readonly #send: (state: SourceState, payer: Payer) => Promise<void>
  readonly #read: () => SourceState
  readonly #throttle = new Throttle()
  #unreportedChanges = 0
  /** Whoever caused the latest change. The next report is charged to it. */
  #payer: Payer = 'edge'
  #isSending = false
  #isRemoved = false

  /** `read` is called for each report, and returns the state at that moment. */
  constructor(env: MetricsEnv, source: SourceId, read: () => SourceState) {
    const hasService = deployment.features.some(({ services }) => services?.[METRICS_SERVICE])
    this.everyMs = hasService ? reportEveryMs(env) : 0
    this.#send = (state, payer) =>
      serviceClient<SourceService>(env, METRICS_SERVICE).report(source, state, payer)
    this.#read = read
  }

  get #isEnabled(): boolean {
    return this.everyMs > 0
  }

  /**
   * Schedules a report. `payer` identifies who caused the change. A large source counts each change
   * as several (`weight`), so that it reports less often.
   */
  scheduleReport(payer: Payer, weight = 1): void {
    this.#payer = payer
    this.#unreportedChanges += weight
    this.#isRemoved = false

    if (this.#isEnabled && !this.#isSending) {
      void this.#sendChanges()
    }
  }

  /**
   * Removes this source from the metrics service until it changes again, and cancels any report
   * that is waiting. Rejects if the service does not confirm the removal.
   */
  async remove(): Promise<void> {
    this.#isRemoved = true
    this.#unreportedChanges = 0

    if (this.#isEnabled) {
      await this.#send(REMOVED, 'edge')
    }
  }

  /** Only one report is in flight at a time, so an older state cannot overwrite a newer one. */
  async #sendChanges(): Promise<void> {
    this.#isSending = true

    while (this.#unreportedChanges > 0) {
      // Awaiting even when there is no delay lets the event that caused the change finish first.
      await this.#wait(this.#throttle.waitMs(Date.now()))
      await this.#sendWithRetries()
    }

    this.#isSending = false
  }

  async #sendWithRetries(): Promise<void> {
    for (let failures = 0; !this.#isRemoved; failures++) {
      this.#throttle.recordReport(this.#unreportedChanges, Date.now())
      this.#unreportedChanges = 0

      try {
        return await this.#send(this.#read(), this.#payer)
      } catch (error) {
        const retryMs = RETRY_DELAYS_MS[failures]
        if (retryMs === undefined) {
          return logFailure('metrics could not be reported', error)
        }

        await this.#wait(retryMs)
      }
    }
  }

  #wait(delayMs: number): Promise<void> {
    return delayMs > 0 ? scheduler.wait(Math.min(delayMs, this.everyMs)) : Promise.resolve()
  }
}
