// Loads telemetry.ts only when it is needed. That code adds traces to the periodic reports, and
// reports a change in the client's health or backlog without waiting for the next period. A client
// whose links are all healthy normally has no use for it.

import {
  BACKLOG_MIN,
  LOSS_HEALTHY,
  ROUND_TRIP_HEALTHY_MS,
} from '../../protocol/monitoring/limits.ts'
import { loadCode } from '../core/index.ts'
import type { ReportSource } from '../core/internals.ts'
import type { MessageCounts } from './condition-reports.ts'
import type { ReportSettings, TelemetryCollector } from './telemetry.ts'

/** The measurements of a link that can reveal trouble. */
interface LinkMeasurements {
  readonly roundTripMs?: number | undefined
  readonly loss?: number | undefined
  readonly waitingMessages?: number | undefined
}

export class LazyTelemetry {
  /** Undefined until the code has loaded. */
  #collector: TelemetryCollector | undefined
  readonly #source: ReportSource
  /** Returns the client's message totals at its last report, from which the collector counts on. */
  readonly #getReportedTotals: () => MessageCounts
  /** Undefined until the edge has asked for reports. */
  #settings: ReportSettings | undefined
  #loading: Promise<void> | undefined
  #hasSeenTrouble = false

  constructor(source: ReportSource, getReportedTotals: () => MessageCounts) {
    this.#source = source
    this.#getReportedTotals = getReportedTotals
  }

  configure(settings: ReportSettings): void {
    this.#settings = settings
    this.#collector?.configure(settings)

    // The links of topics are reported by telemetry.ts too.
    const usesTopics = this.#source.extensions?.topicLinks !== undefined
    if (this.#hasSeenTrouble || settings.traceSample || usesTopics) {
      this.#load()
    }
  }

  /**
   * Call this for each link that is used or reported. The first sign of trouble loads the code.
   * From then on, each call schedules a check of the client's health.
   */
  readonly sampleLink = (link: LinkMeasurements, hasFailed = false): void => {
    const { roundTripMs = 0, loss = 0, waitingMessages = 0 } = link
    const isPoor = roundTripMs > ROUND_TRIP_HEALTHY_MS || loss > LOSS_HEALTHY
    this.#hasSeenTrouble ||= hasFailed || isPoor || waitingMessages >= BACKLOG_MIN

    if (this.#hasSeenTrouble && this.#settings) {
      this.#load()
    }

    this.#collector?.conditions.checkSoon()
  }

  /** Returns what the next report to this room should carry, if anything. */
  take(room: string): Uint8Array | undefined {
    return this.#collector?.take(room)
  }

  /** Call this once the reports of a period have been sent. */
  endPeriod(): void {
    this.#collector?.conditions.endPeriod()
  }

  #load(): void {
    const retryWhile = () => !this.#source.signal.aborted
    this.#loading ??= loadCode(() => import('./telemetry.ts'), { retryWhile }).then(
      (code) => {
        this.#collector = new code.TelemetryCollector(this.#source, this.#getReportedTotals())
        this.#collector.configure(this.#settings)
      },
      () => {}, // The download is given up only when the client has closed.
    )
  }
}
