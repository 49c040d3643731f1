// Schedules the client's periodic reports, which provide the data for the edge's dashboard and
// health API. The edge sets the period, and reports.ts builds and sends each report.

import type { Waypost } from '../core/index.ts'
import { createReportSource, type ReportSource } from '../core/internals.ts'
import { Reports } from './reports.ts'
import type { ReportSettings } from './telemetry.ts'

/**
 * Reports are jittered by up to this fraction of the period, so that clients that joined together
 * do not report together.
 */
const REPORT_SPREAD = 0.25
/**
 * Reporting starts when the first peer connects. If none does, it starts after this delay, so that
 * rooms with a single member are reported too. Reporting does not start immediately, because
 * fetching the reporting period from the edge would delay the client's first message.
 */
const START_WHEN_ALONE_MS = 5_000
/**
 * The first report comes within this time, even if the period is longer, so that short sessions are
 * reported too.
 */
const FIRST_REPORT_MS_MAX = 60_000
/** How long to wait before asking again, if the edge has not told us the period. */
const RETRY_MS = 60_000
/** The name of the code in a room's Durable Object that receives the reports. */
const EDGE_HANDLER = 'network'

export function startReports(waypost: Waypost): void {
  const source = createReportSource(waypost, EDGE_HANDLER)
  const reports = new Reports(source)

  const firstConnection = Promise.withResolvers<void>()
  reports.watchLinks({ onConnected: firstConnection.resolve })

  const aloneForAWhile = pause(START_WHEN_ALONE_MS, source.signal)
  void Promise.race([firstConnection.promise, aloneForAWhile]).then(() =>
    reportPeriodically(source, reports),
  )
}

/** Sends reports until the client closes, or the edge wants no more. */
async function reportPeriodically(source: ReportSource, reports: Reports): Promise<void> {
  const { signal } = source
  let isFirst = true

  while (!signal.aborted) {
    // The edge may change the period at any time, so we look it up for each report.
    const settings: ReportSettings | undefined = await source.edgeInfo()
    if (settings === undefined) {
      await pause(RETRY_MS, signal)
      continue
    }

    // A period of 0 turns reports off.
    const { reportEveryMs = 0 } = settings
    if (reportEveryMs === 0 || signal.aborted) {
      return
    }

    reports.configure(settings)
    await pause(isFirst ? firstDelayMs(reportEveryMs) : nextDelayMs(reportEveryMs), signal)
    isFirst = false

    if (!signal.aborted) {
      reports.send()
    }
  }
}

/** The first report comes at a random time, so that clients that started together spread out. */
function firstDelayMs(periodMs: number): number {
  const fraction = REPORT_SPREAD + (1 - REPORT_SPREAD) * Math.random()
  return Math.min(periodMs, FIRST_REPORT_MS_MAX) * fraction
}

function nextDelayMs(periodMs: number): number {
  const jitter = REPORT_SPREAD * (2 * Math.random() - 1)
  return periodMs * (1 + jitter)
}

/** Resolves after the delay, or as soon as the signal is aborted. */
function pause(ms: number, signal: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    const end = () => {
      clearTimeout(timer)
      signal.removeEventListener('abort', end)
      resolve()
    }

    const timer = setTimeout(end, signal.aborted ? 0 : ms)
    signal.addEventListener('abort', end)

    // Reports must not keep a Node process alive.
    const nodeTimer = timer as { unref?: () => void }
    nodeTimer.unref?.()
  })
}
