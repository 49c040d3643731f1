// Tests a deployment's metrics: client counters, room partitions, alert thresholds, and the
// lifecycle of alerts.

import { describe, expect, it } from 'vitest'
import type { Metrics } from '../../../protocol/core/edge/metrics.ts'
import { Alerts } from '../../../protocol/features/monitoring/alerts.ts'
import {
  encodeReport,
  tryDecodeReport,
} from '../../../protocol/features/monitoring/client-report.ts'
import { evaluateGoals, thresholdAlerts } from '../../../protocol/features/monitoring/goals.ts'
import { estimateDiameter, linkMetrics } from '../../../protocol/features/monitoring/links.ts'
import { addRoundTrip } from '../../../protocol/features/monitoring/metrics.ts'
import { addClientCounts } from '../../../protocol/features/monitoring/room-monitor.ts'
import { summarizeDetails } from '../../../protocol/features/monitoring/view.ts'
import { summaryOf } from './summaries.ts'

const REPORT = { native: true, delivered: 0, failed: 0, links: [] }
const alertsOf = (metrics: Metrics) => thresholdAlerts(metrics, [metrics]).map(({ name }) => name)

function reported(times: number, report: object, metrics: Metrics = {}): Metrics {
  for (let time = 0; time < times; time++) {
    addClientCounts(metrics, { ...REPORT, ...report }, 'weur')
  }

  return metrics
}

describe('metrics', () => {
  it('preserves the client’s counters when its report is encoded and decoded', () => {
    const report = {
      ...REPORT,
      counts: { watchedMs: 60_000, timeout: 2 },
      links: [{ address: 1, direct: true, roundTripMs: 5 }],
    }

    expect(tryDecodeReport(encodeReport(report))).toEqual(report)
  })

  it('caps the counts of a dishonest report, so that it raises no alert', () => {
    const lie = {
      failed: 2 ** 32 - 1,
      counts: { watchedMs: 2 ** 32 - 1, offlineMs: 2 ** 32 - 1, timeout: 2 ** 32 - 1 },
    }
    const metrics = reported(1, lie)
    expect(metrics).toMatchObject({
      'undelivered weur': 1_000,
      'offlineMs weur': 900_000,
      'clientError timeout': 20,
    })

    expect(alertsOf(metrics)).toEqual([])
  })

  it('states how many messages a loss rate is based on, and names the region if there is one', () => {
    const textOf = (metrics: Metrics) =>
      evaluateGoals(metrics).find(({ name }) => name === 'loss')?.value
    const text = '1 of 50 reported messages (2 %) were not acknowledged by their recipient'
    expect(textOf({ 'delivered unknown': 49, 'undelivered unknown': 1 })).toBe(text)
    expect(textOf(reported(1, { delivered: 49, failed: 1 }))).toBe(
      `${text} in the worst region, weur`,
    )
  })

  it('raises an alert for each threshold that is crossed', () => {
    expect(alertsOf({ 'requests oc': 1_000, 'errors oc': 9 })).toEqual([])
    expect(alertsOf({ 'requests oc': 1_001, 'errors oc': 10 })).toEqual([])
    expect(alertsOf({ 'requests oc': 1_000, 'errors oc': 10 })).toEqual(['errors'])
    expect(alertsOf(reported(10, { delivered: 100, failed: 1 }))).toEqual([])
    expect(alertsOf(reported(10, { delivered: 99, failed: 1 }))).toEqual(['loss'])
    expect(alertsOf(reported(10, { counts: { watchedMs: 60_000, offlineMs: 50 } }))).toEqual([])
    expect(alertsOf(reported(10, { counts: { watchedMs: 60_000, offlineMs: 70 } }))).toEqual([
      'availability',
    ])
    expect(alertsOf({ 'rooms split': 10, 'rooms whole': 90 })).toEqual(['partitions'])
  })

  it('identifies a slow region that would be hidden in the overall metrics', () => {
    const metrics: Metrics = {}
    for (let sample = 0; sample < 10_000; sample++) {
      addRoundTrip(metrics, 'edgeRtt', 'weur', 20)
    }

    for (let sample = 0; sample < 100; sample++) {
      addRoundTrip(metrics, 'edgeRtt', 'sam', 200)
    }

    addRoundTrip(metrics, 'edgeRtt', 'oc', 900)
    expect(evaluateGoals(metrics)[1]).toMatchObject({
      state: 'missed',
      isAlarming: true,
      value: expect.stringMatching(/\d ms .* sam$/),
    })
  })

  it('groups links by the regions of their two ends, and detects a partitioned room', () => {
    const metrics = linkMetrics(
      summaryOf({
        members: [1, 2, 3, 4],
        regions: ['wnam', 'wnam', 'wnam', 'enam'],
        links: [
          [0, 1],
          [2, 3, { rttMs: 90 }],
        ],
      }).detail,
    )

    expect(metrics['rooms split']).toBe(1)
    expect(
      summarizeDetails(metrics).pairs.map(({ regions, rttMs }) => [
        new Set(regions).size,
        Math.round(Number(rttMs) / 30),
      ]),
    ).toEqual([
      [2, 3],
      [1, 1],
    ])
  })

  it('finds the diameter of a chain when the search starts in its middle', () => {
    expect(estimateDiameter([[1, 2], [0, 3], [0, 4], [1], [2]])).toBe(4)
  })
})

describe('alerts', () => {
  const RAISED = { name: 'errors', text: 'Requests fail.', forMs: 120_000 }
  const send = (alerts: Alerts, nowMs: number, isAccepted = true) =>
    alerts.takeDueNotices(nowMs).map(({ notice, markDelivered }) => {
      if (isAccepted) {
        markDelivered()
      }

      return notice.state
    })

  it('notifies when an alert starts, once an hour while it lasts, and when it ends', () => {
    const alerts = new Alerts()
    const sent: string[] = []

    for (let minute = 1; minute < 200; minute++) {
      if (minute <= 130) {
        alerts.raise(RAISED, minute * 60_000)
      }

      sent.push(...send(alerts, minute * 60_000).map((state) => `${minute} ${state}`))
    }

    expect(sent).toEqual(['1 started', '61 continues', '121 continues', '132 ended'])
    expect(alerts.wakeAtMs(200 * 60_000)).toBe(Number.POSITIVE_INFINITY)
  })

  it('sends a separate notification for each subject of an alert, for up to eight subjects at a time', () => {
    const alerts = new Alerts()
    const sent = Array.from({ length: 10 }, (_, at) => {
      alerts.raise({ ...RAISED, subject: `${at}` }, 1 + at)
      return send(alerts, 1 + at).length
    })
    expect(sent).toEqual([1, 1, 1, 1, 1, 1, 1, 1, 0, 0])
  })

  it('retries until the webhook accepts the notice, but not forever', () => {
    const alerts = new Alerts()
    alerts.raise(RAISED, 1)
    expect([send(alerts, 1, false), send(alerts, 2), alerts.wakeAtMs(2)]).toEqual([
      ['started'],
      [],
      20_001,
    ])

    expect([send(alerts, 20_001), send(alerts, 120_001, false), send(alerts, 4_000_000)]).toEqual([
      ['started'],
      ['ended'],
      [],
    ])
  })
})
