// The charts of a network's recent history.

import { bytes, count, duration, latency, rounded } from '../format.ts'
import { ChartPanel, lineChart } from '../ui/charts.tsx'
import type { ChartSpec } from '../ui/plot.ts'
import type { HistoryPoint, NetworkHealth } from './responses.ts'

const TABLE_ROWS = 12

const MESSAGES_TITLE = 'Relayed messages per minute'
const DATA_TITLE = 'Relayed data per minute'
const REFUSED_TITLE = 'Refusals by rooms per minute'

function directPercent({ direct, relay }: HistoryPoint): number | null {
  const links = direct + relay
  return links === 0 ? null : (100 * direct) / links
}

/** Each point of the history covers one minute. */
const CHARTS: readonly ChartSpec<HistoryPoint>[] = [
  {
    title: 'Peers and rooms',
    format: count,
    lines: [
      { label: 'Peers', color: 'accent-text', value: ({ peers }) => peers },
      { label: 'Rooms', color: 'warning', value: ({ rooms }) => rooms },
    ],
  },
  lineChart(MESSAGES_TITLE, { format: count, value: ({ messages }) => messages }),
  lineChart(DATA_TITLE, {
    format: (size) => `${rounded(size)} KiB`,
    value: (point) => point.bytes / 1_024,
  }),
  lineChart(REFUSED_TITLE, { format: count, value: ({ refused }) => refused, color: 'bad' }),
  lineChart('Median latency', { format: latency, value: ({ medianRttMs }) => medianRttMs }),
  lineChart('Direct links', {
    format: (value) => `${Math.round(value)} %`,
    value: directPercent,
    color: 'good',
    max: 100,
  }),
]

export function NetworkHistoryPanel({ history, traffic }: NetworkHealth) {
  const note =
    history.length === 0
      ? 'No history yet. It is recorded while the network has peers.'
      : 'One point per minute. The last point is incomplete.'

  // The current minute has only a part of its traffic, so these charts are headed by the same
  // totals as the Status panel shows.
  const period = `in the last ${duration(traffic.windowMs)}`
  const totals = {
    [MESSAGES_TITLE]: `${count(traffic.messages)} ${period}`,
    [DATA_TITLE]: `${bytes(traffic.bytes)} ${period}`,
    [REFUSED_TITLE]: `${count(traffic.refused)} ${period}`,
  }

  return (
    <ChartPanel
      id="network-history"
      note={note}
      charts={CHARTS}
      points={history}
      tablePoints={history.slice(-TABLE_ROWS)}
      headlineByTitle={totals}
    />
  )
}
