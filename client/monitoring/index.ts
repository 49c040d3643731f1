// Sends the edge periodic reports, which provide the data for the dashboard and the health API. In
// each room, the client reports its links to that room's members. In each period, one of these
// reports also carries the client's message counts, offline time and errors.
//
// `startReports` schedules the reports at the period that the edge sets, `Reports` builds them, and
// `ClientCounters` counts in between. telemetry.ts is loaded only when needed. It adds traces, and
// reports a change in the client's health or backlog without waiting for the next period.

import type { Waypost } from '../core/index.ts'
import { createReportSource } from '../core/internals.ts'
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

export function startReports(waypost: Waypost): void {
  const source = createReportSource(waypost, 'network')
  const reports = new Reports(source)
  let timer: ReturnType<typeof setTimeout> | undefined
  const setTimer = (ms: number, next: () => void) => {
    clearTimeout(timer)
    timer = setTimeout(next, ms)
    // Reports must not keep a Node process alive.
    ;(timer as { unref?: () => void }).unref?.()
  }

  // Sets the timer for the next report. `periodMsMax` caps the length of the period for this one.
  const schedule = async (delayInPeriods: number, periodMsMax = Number.POSITIVE_INFINITY) => {
    // The edge may change the period at any time. A period of 0, or none, ends the reports.
    const settings: ReportSettings = (await source.edgeInfo()) ?? {}
    const { reportEveryMs = 0 } = settings
    if (reportEveryMs === 0 || source.signal.aborted) {
      return
    }

    reports.configure(settings)
    setTimer(Math.min(reportEveryMs, periodMsMax) * delayInPeriods, () => {
      reports.send()

      // The next report follows after 0.75 to 1.25 periods.
      void schedule(1 + REPORT_SPREAD * (2 * Math.random() - 1))
    })
  }

  let isStarted = false
  const start = () => {
    if (!isStarted) {
      // The first report comes after 0.25 to 1 period, so that it too is spread out.
      void schedule(REPORT_SPREAD + (1 - REPORT_SPREAD) * Math.random(), FIRST_REPORT_MS_MAX)
    }

    isStarted = true
  }

  setTimer(START_WHEN_ALONE_MS, start)
  source.setWatcher({
    sampleLink: reports.observe,
    pathChanged(connectionId, path) {
      reports.counters.recordPath(connectionId, path)
      if (path !== undefined) {
        start()
      }
    },
  })

  source.signal.addEventListener('abort', () => clearTimeout(timer), { once: true })
}
