// Charts of a network's history. All cover the same period, and show the newest value as text.

import { Chart, type ChartSpec } from '../chart.ts'
import { make, setText } from '../dom.ts'
import { bytes, clock, count, duration, milliseconds } from '../format.ts'
import { columnHead, scrollRegion } from '../table.ts'
import type { HistoryPoint } from './responses.ts'

const perSecond = (value: number) => `${count(Math.round(value * 10) / 10)}/s`

const CHART_SPECS: readonly ChartSpec<HistoryPoint>[] = [
  {
    title: 'Peers and rooms',
    lines: [
      { label: 'peers', color: 'accent', value: ({ peers }) => peers },
      { label: 'rooms', color: 'relay', value: ({ rooms }) => rooms },
    ],
    words: count,
  },
  {
    title: 'Messages',
    lines: [{ label: 'messages', color: 'accent', value: ({ messages }, seconds) => messages / seconds }],
    words: perSecond,
  },
  {
    title: 'Bytes',
    lines: [{ label: 'bytes', color: 'accent', value: (point, seconds) => point.bytes / seconds }],
    words: (value) => `${bytes(value)}/s`,
  },
  {
    title: 'Refused',
    lines: [{ label: 'refused', color: 'bad', value: ({ refused }, seconds) => refused / seconds }],
    words: perSecond,
  },
  {
    title: 'Median round trip',
    lines: [{ label: 'round trip', color: 'accent', value: ({ medianRttMs }) => medianRttMs }],
    words: (value) => `${value === 0 ? '0' : milliseconds(value)} ms`,
  },
  {
    title: 'Direct links',
    lines: [
      {
        label: 'share of direct links',
        color: 'good',
        value: ({ direct, relay }) => (direct + relay === 0 ? null : (100 * direct) / (direct + relay)),
      },
    ],
    words: (value) => `${Math.round(value)} %`,
    max: 100,
  },
]

const TABLE_ROWS = 12

export class Charts {
  readonly element: HTMLElement
  readonly #charts = CHART_SPECS.map((spec) => new Chart(spec))
  readonly #span = make('p', { class: 'empty' }, 'No history yet.')
  readonly #table = make('tbody')

  constructor() {
    const head = ['Time', ...CHART_SPECS.flatMap(({ lines }) => lines.map(({ label }) => label))]
    this.element = make(
      'section',
      { class: 'panel charts-panel', 'aria-labelledby': 'charts-title' },
      make('div', { class: 'panel-head' }, make('h2', { id: 'charts-title' }, 'Over time'), this.#span),
      make('div', { class: 'charts' }, ...this.#charts.map(({ element }) => element)),
      make(
        'details',
        {},
        make('summary', {}, 'The latest metrics as a table'),
        scrollRegion(
          'The latest metrics',
          make('table', {}, make('thead', {}, make('tr', {}, ...head.map(columnHead))), this.#table),
        ),
      ),
    )
  }

  show(history: readonly HistoryPoint[]): void {
    const [first, last] = [history[0], history.at(-1)]
    setText(
      this.#span,
      first === undefined || last === undefined || first === last
        ? 'There is no history yet. It is recorded while peers are in the network.'
        : `The last ${duration(last.atMs - first.atMs)}, until ${clock(new Date(last.atMs))}.`,
    )
    const seconds = secondsOf(history)
    for (const chart of this.#charts) chart.show(history, seconds)
    this.#fillTable(history, seconds)
  }

  #fillTable(history: readonly HistoryPoint[], seconds: readonly number[]): void {
    const rows = history.map((point, at) => {
      const cells = CHART_SPECS.flatMap(({ lines, words }) =>
        lines.map(({ value }) => {
          const known = value(point, seconds[at] ?? 1)
          return make('td', {}, known === null ? '–' : words(known))
        }),
      )
      return make('tr', {}, make('th', { scope: 'row' }, clock(new Date(point.atMs))), ...cells)
    })
    this.#table.replaceChildren(...rows.slice(-TABLE_ROWS).reverse())
  }
}

/** Returns the time between each point and the one before it. For the first point, this is the time of the second one. */
function secondsOf(history: readonly HistoryPoint[]): number[] {
  const between = history.map(({ atMs }, at) => Math.max(1, (atMs - (history[at - 1]?.atMs ?? 0)) / 1_000))
  if (between.length > 0) between[0] = between[1] ?? 60
  return between
}
