// Monitoring constants that several files share, including how long the history is retained.
// Clients and rooms report their metrics once per *period*, whose length is `everyMs`.

import { DAY_MS, HOUR_MS, MINUTE_MS } from '../core/base/units.ts'

/**
 * A client without links or messages reports less often, so that it rarely wakes a room in which it
 * is alone. This is its reporting interval, in periods.
 */
export const REPORT_SILENT_PERIODS = 3
/**
 * Maximum number of links per report, which is also the default size of the connection pool. If a
 * client has more links, `pairRank` selects which to report.
 */
export const REPORT_LINKS_MAX = 24
/** Maximum number of trace spans per report. Further sampled messages are not traced. */
export const REPORT_SPANS_MAX = 16

/** This is long enough for a link that crosses a continent or goes through a relay. */
export const ROUND_TRIP_HEALTHY_MS = 300
export const LOSS_HEALTHY = 0.05
/** A few messages wait whenever a peer reconnects, so fewer than this are not a backlog. */
export const BACKLOG_MIN = 10

/**
 * A room that stops reporting, for example after a crash, is removed from the metrics after this
 * time. That is long enough for a quiet room to miss one report.
 */
export const roomLifetimeMs = (everyMs: number) =>
  Math.max(MINUTE_MS, (2 * REPORT_SILENT_PERIODS + 1) * everyMs)
/**
 * Returns the reporting period in milliseconds, rounded to whole minutes. Rooms send their counts
 * at this interval, so per-minute charts average over it.
 */
export const periodInWholeMinutesMs = (everyMs: number) =>
  Math.max(1, Math.round(everyMs / MINUTE_MS)) * MINUTE_MS

/**
 * An event stream ends after this time and the client reconnects, so the stream of a page that was
 * closed does not stay open indefinitely.
 */
export const STREAM_LIFETIME_MS = 300_000

/** How long the history is retained at each resolution. */
export const RETENTION_MS = {
  [MINUTE_MS]: DAY_MS,
  [HOUR_MS]: 90 * DAY_MS,
  [DAY_MS]: 1_826 * DAY_MS,
} as const
export type StepMs = keyof typeof RETENTION_MS

export const RANGES = {
  hour: { stepMs: MINUTE_MS, points: 60 },
  day: { stepMs: HOUR_MS, points: 24 },
  month: { stepMs: DAY_MS, points: 30 },
  year: { stepMs: DAY_MS, points: 365 },
} as const
export type RangeName = keyof typeof RANGES
