// Monitoring constants that several files share, including how long the history is retained.
// `everyMs` is the reporting period.

import { DAY_MS, HOUR_MS, MINUTE_MS } from '../../core/base/units.ts'

/**
 * A client without links or messages reports less often, so that it rarely wakes a room in which it
 * is alone. This is its reporting interval, in periods.
 */
export const REPORT_SILENT_PERIODS = 3
/** Maximum number of links per report, which is also the default size of the connection pool. */
export const REPORT_LINKS_MAX = 24
/** Maximum number of trace spans per report. Further sampled messages are not traced. */
export const REPORT_SPANS_MAX = 16

/**
 * The longest round trip of a healthy link. It allows for a link that crosses a continent or goes
 * through a relay.
 */
export const ROUND_TRIP_HEALTHY_MS = 300
/** The highest loss rate of a healthy link. */
export const LOSS_HEALTHY = 0.05
/** A few messages wait whenever a peer reconnects, so fewer than this are not a backlog. */
export const BACKLOG_MIN = 10

/**
 * A room that stops reporting, for example after a crash, is removed from the metrics after this
 * time. A quiet room may report only every `REPORT_SILENT_PERIODS`. We wait for two such intervals,
 * in case one report is lost, and for one more period, in case the next is late.
 */
export const roomLifetimeMs = (everyMs: number) =>
  Math.max(MINUTE_MS, (2 * REPORT_SILENT_PERIODS + 1) * everyMs)

/**
 * Rounds the period to whole minutes. Counts arrive only once per period, so a chart with a point
 * for each minute averages them over this time.
 */
export const periodInWholeMinutesMs = (everyMs: number) =>
  Math.max(1, Math.round(everyMs / MINUTE_MS)) * MINUTE_MS

/**
 * An event stream ends after this time and the client reconnects, so the stream of a page that was
 * closed does not stay open indefinitely.
 */
export const STREAM_LIFETIME_MS = 300_000

/**
 * Maps each resolution of the history to how long it is retained: minutes for a day, hours for 90
 * days, and days for five years.
 */
export const RETENTION_MS = {
  [MINUTE_MS]: DAY_MS,
  [HOUR_MS]: 90 * DAY_MS,
  [DAY_MS]: 1_826 * DAY_MS,
} as const
export type StepMs = keyof typeof RETENTION_MS

/** The time ranges that a chart can show. Each consists of `points` steps of `stepMs`. */
export const RANGES = {
  hour: { stepMs: MINUTE_MS, points: 60 },
  day: { stepMs: HOUR_MS, points: 24 },
  month: { stepMs: DAY_MS, points: 30 },
  year: { stepMs: DAY_MS, points: 365 },
} as const
export type RangeName = keyof typeof RANGES
