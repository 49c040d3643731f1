// Monitoring constants that several files share, including how long the history is retained.
// `everyMs` is the reporting period.

import { DAY_MS, HOUR_MS, MINUTE_MS } from '../../core/base/units.ts'
import { isLiveView } from '../../core/edge/report-period.ts'

/** A client without news reports only once in this many periods. */
export const HEARTBEAT_PERIODS = 6
/** Timers and networks are not punctual, so this fraction of a period counts as a whole one. */
export const FULL_PERIOD = 0.8
/** This many unreported messages are news, so the metrics of a busy room stay current. */
export const NEWS_MESSAGES_MIN = 100
/** Besides its periodic reports, a client may send one per period, or this many in a burst. */
export const EXTRA_REPORTS_BURST = 3
/** Maximum number of links per report, which is also the default size of the connection pool. */
export const REPORT_LINKS_MAX = 24
/** Maximum number of trace spans per report. Further sampled messages are not traced. */
export const REPORT_SPANS_MAX = 16

/**
 * The longest round trip of a healthy link. It allows for a link that crosses a continent or goes
 * through a relay.
 */
export const ROUND_TRIP_HEALTHY_MS = 300
/** The longest round trip of a link that is only degraded. */
export const ROUND_TRIP_DEGRADED_MS = 1_500
/** The highest loss rate of a healthy link. */
export const LOSS_HEALTHY = 0.05
/** A few messages wait whenever a peer reconnects, so fewer than this are not a backlog. */
export const BACKLOG_MIN = 10

/**
 * A room that stops reporting, for example after a crash, is removed from the metrics after this
 * time. It is one period longer than the time between two heartbeats.
 */
export const roomLifetimeMs = (everyMs: number) =>
  Math.max(MINUTE_MS, (HEARTBEAT_PERIODS + 1) * everyMs)

/**
 * Rounds the period to whole minutes. Counts arrive about once per period, so a chart with a point
 * for each minute averages them over this time.
 */
export const periodInWholeMinutesMs = (everyMs: number) =>
  Math.max(1, Math.round(everyMs / MINUTE_MS)) * MINUTE_MS

/**
 * An event stream ends after this time, and the client reconnects. A stream is one request, so all
 * of its snapshots share the Free plan's 10 ms of CPU time. This allows for three.
 */
export const STREAM_LIFETIME_MS = 30_000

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

/** How long a quiet client may keep its counts and measurements to itself. */
export const quietReportMs = (everyMs: number) =>
  isLiveView(everyMs) ? everyMs : HEARTBEAT_PERIODS * everyMs
