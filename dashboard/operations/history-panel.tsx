// The charts of the whole deployment's history.

import { HOUR_MS } from '../../protocol/core/base/units.ts'
import { count, rounded } from '../format.ts'
import type { DeploymentView } from '../monitoring/responses.ts'
import { ChartPanel, lineChart } from '../ui/charts.tsx'
import type { ChartSpec } from '../ui/plot.ts'

type Point = DeploymentView['points'][number]

const REQUESTS_TITLE = 'Requests'
const REFUSALS_TITLE = 'Refusals'
const CLIENTS_TITLE = 'Clients in rooms'
const SOCKETS_TITLE = 'New sockets'

const toPercent = (fraction: number | null) => (fraction === null ? null : 100 * fraction)
const roundToHundredths = (value: number) => Math.round(value * 100) / 100
const formatPercent = (value: number) => `${count(roundToHundredths(value))} %`
const formatMs = (value: number) => `${rounded(value)} ms`

function downtimePercent({ availability }: Point): number | null {
  return availability === null ? null : toPercent(1 - availability)
}

const CHARTS: readonly ChartSpec<Point>[] = [
  lineChart(REQUESTS_TITLE, { format: rounded, value: ({ requests }) => requests }),
  lineChart('Error rate', {
    format: formatPercent,
    value: ({ errors }) => toPercent(errors),
    color: 'bad',
  }),
  lineChart(REFUSALS_TITLE, { format: rounded, value: ({ refused }) => refused, color: 'bad' }),
  lineChart(CLIENTS_TITLE, { format: rounded, value: ({ clients }) => clients }),
  lineChart(SOCKETS_TITLE, { format: rounded, value: ({ joins }) => joins }),
  lineChart('Downtime', { format: formatPercent, value: downtimePercent, color: 'bad' }),
  lineChart('Edge latency (p95)', { format: formatMs, value: ({ edgeRttMs }) => edgeRttMs }),
  lineChart('Link latency (p95)', { format: formatMs, value: ({ linkRttMs }) => linkRttMs }),
  lineChart('Message loss', {
    format: formatPercent,
    value: ({ loss }) => toPercent(loss),
    color: 'bad',
  }),
]

export function DeploymentHistoryPanel({ points, stepMs }: DeploymentView) {
  // The last point is incomplete, so the charts of counts show the range's total instead of the
  // latest value.
  const describeTotal = (kind: 'requests' | 'refused' | 'joins') =>
    `${count(points.reduce((sum, point) => sum + point[kind], 0))} in total`
  const headlines = {
    [REQUESTS_TITLE]: describeTotal('requests'),
    [REFUSALS_TITLE]: describeTotal('refused'),
    [SOCKETS_TITLE]: describeTotal('joins'),
    [CLIENTS_TITLE]: `${count(points.at(-1)?.clients ?? 0)} now`,
  }

  return (
    <ChartPanel
      id="operations-history"
      note={`One point per ${stepName(stepMs)}. The last point is incomplete.`}
      charts={CHARTS}
      points={points}
      tablePoints={points.filter(({ requests, clients }) => requests + clients > 0)}
      headlineByTitle={headlines}
      hasGaps
    />
  )
}

function stepName(stepMs: number): string {
  if (stepMs < HOUR_MS) {
    return 'minute'
  }

  return stepMs === HOUR_MS ? 'hour' : 'day (UTC)'
}
