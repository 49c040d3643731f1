// The charts of the whole deployment's history.

import { HOUR_MS } from '../../protocol/core/base/units.ts'
import { count, rounded } from '../format.ts'
import type { DeploymentView } from '../monitoring/responses.ts'
import { ChartPanel, lineChart } from '../ui/charts.tsx'

type Point = DeploymentView['points'][number]

const toPercent = (fraction: number | null) => (fraction === null ? null : 100 * fraction)
const formatPercent = (value: number) => `${count(Math.round(value * 100) / 100)} %`
const formatMs = (value: number) => `${rounded(value)} ms`

function downtimePercent({ availability }: Point): number | null {
  return availability === null ? null : toPercent(1 - availability)
}

const CHARTS = [
  lineChart<Point>('Requests', rounded, ({ requests }) => requests),
  lineChart<Point>('Error rate', formatPercent, ({ errors }) => toPercent(errors), 'bad'),
  lineChart<Point>('Refusals', rounded, ({ refused }) => refused, 'bad'),
  lineChart<Point>('Clients in rooms', rounded, ({ clients }) => clients),
  lineChart<Point>('New sockets', rounded, ({ joins }) => joins),
  lineChart<Point>('Downtime', formatPercent, downtimePercent, 'bad'),
  lineChart<Point>('Edge latency (p95)', formatMs, ({ edgeRttMs }) => edgeRttMs),
  lineChart<Point>('Link latency (p95)', formatMs, ({ linkRttMs }) => linkRttMs),
  lineChart<Point>('Message loss', formatPercent, ({ loss }) => toPercent(loss), 'bad'),
]

export function HistoryPanel({ points, stepMs }: DeploymentView) {
  // The last point is incomplete, so the charts of counts show the range's total instead of the
  // latest value.
  const total = (kind: 'requests' | 'refused' | 'joins') =>
    `${count(points.reduce((sum, point) => sum + point[kind], 0))} in total`
  const totals = {
    Requests: total('requests'),
    Refusals: total('refused'),
    'New sockets': total('joins'),
    'Clients in rooms': `${count(points.at(-1)?.clients ?? 0)} now`,
  }

  return (
    <ChartPanel
      id="operations-history"
      note={`One point per ${stepName(stepMs)}. The last point is incomplete.`}
      charts={CHARTS}
      points={points}
      tablePoints={points.filter(({ requests, clients }) => requests + clients > 0)}
      headlineByTitle={totals}
      isSparse
    />
  )
}

function stepName(stepMs: number): string {
  if (stepMs < HOUR_MS) {
    return 'minute'
  }

  return stepMs === HOUR_MS ? 'hour' : 'day (UTC)'
}
