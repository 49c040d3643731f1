// Charts of a network's history. All cover the same period, and show the newest value as text.

import uPlot from 'uplot'
import { make, setText } from '../dom.ts'
import type { HistoryPoint } from '../edge/responses.ts'
import { bytes, clock, count, duration, milliseconds } from '../format.ts'
import { columnHead, scrollRegion } from '../table.ts'

interface Line {
  readonly label: string
  readonly color: 'accent' | 'relay' | 'bad' | 'good'
  /** `seconds` is the time since the previous point. Returns null for an unknown value. */
  readonly value: (point: HistoryPoint, seconds: number) => number | null
}

interface ChartSpec {
  readonly title: string
  readonly lines: readonly Line[]
  readonly words: (value: number) => string
  readonly max?: number
}

const perSecond = (value: number) => `${count(Math.round(value * 10) / 10)}/s`

const CHART_SPECS: readonly ChartSpec[] = [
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

const HEIGHT = 116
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
        make('summary', {}, 'The newest figures as a table'),
        scrollRegion(
          'The newest figures',
          make('table', {}, make('thead', {}, make('tr', {}, ...head.map(columnHead))), this.#table),
        ),
      ),
    )
    const redraw = () => {
      for (const chart of this.#charts) chart.restyle()
    }
    matchMedia('(prefers-color-scheme: dark)').addEventListener('change', redraw)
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
  if (between.length > 0) between[0] = between[1] ?? 30
  return between
}

class Chart {
  readonly element: HTMLElement
  readonly #spec: ChartSpec
  readonly #now = make('p', { class: 'chart-now' }, '–')
  readonly #place = make('div', { class: 'chart-place', 'aria-hidden': 'true' })
  readonly #title: HTMLElement
  #plot: uPlot | undefined
  #data: uPlot.AlignedData = [[]]

  constructor(spec: ChartSpec) {
    this.#spec = spec
    this.#title = make('figcaption', {}, spec.title)
    this.element = make('figure', { class: 'chart' }, this.#title, this.#now, this.#place)
    new ResizeObserver(() => this.#resize()).observe(this.#place)
  }

  show(history: readonly HistoryPoint[], seconds: readonly number[]): void {
    const { lines, words } = this.#spec
    const columns = lines.map(({ value }) => history.map((point, at) => value(point, seconds[at] ?? 1)))
    this.#data = [history.map(({ atMs }) => atMs / 1_000), ...columns]
    const newest = lines.map(({ label }, at) => {
      const value = columns[at]?.at(-1)
      const said = value === null || value === undefined ? 'not known' : words(value)
      return lines.length > 1 ? `${said} ${label}` : said
    })
    setText(this.#now, newest.join(', '))
    this.#plot?.setData(this.#data)
    this.#resize()
  }

  restyle(): void {
    this.#plot?.destroy()
    this.#plot = undefined
    this.#resize()
  }

  #resize(): void {
    const width = this.#place.clientWidth
    if (width === 0 || (this.#data[0]?.length ?? 0) === 0) return
    if (this.#plot === undefined) this.#plot = new uPlot(this.#options(width), this.#data, this.#place)
    else if (this.#plot.width !== width) this.#plot.setSize({ width, height: HEIGHT })
  }

  #options(width: number): uPlot.Options {
    const style = getComputedStyle(this.#place)
    const color = (name: string) => style.getPropertyValue(`--${name}`).trim()
    const axis = {
      stroke: color('muted'),
      font: `11px ${style.fontFamily}`,
      grid: { stroke: color('line'), width: 1 },
      ticks: { show: false },
    }
    const { lines, words, max } = this.#spec
    return {
      width,
      height: HEIGHT,
      legend: { show: false },
      cursor: { sync: { key: 'history' }, drag: { x: false, y: false }, y: false },
      // The axis begins at zero, so that heights are proportional to values.
      scales: { y: { range: (_, __, top) => [0, max ?? Math.max(1, top * 1.1)] } },
      axes: [
        {
          ...axis,
          space: 70,
          size: 26,
          values: (_, times) => times.map((each) => clock(new Date(each * 1_000)).slice(0, 5)),
        },
        { ...axis, space: 32, size: 64, values: (_, values) => values.map((each) => words(each)) },
      ],
      series: [
        {},
        ...lines.map((line, at) => ({
          label: line.label,
          stroke: color(line.color),
          width: 1.75,
          // A second line differs by more than its colour.
          ...(at > 0 ? { dash: [5, 3] } : {}),
          points: { show: false },
        })),
      ],
    }
  }
}
