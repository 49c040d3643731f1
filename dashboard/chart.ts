// Draws the time-series charts of the Network and Operations pages, and offers the same data as a
// table for screen readers.

import uPlot from 'uplot'
import { make, panel, setText } from './dom.ts'
import { clock, dateTime, UNKNOWN } from './format.ts'
import { Table } from './table.ts'

interface Line<Point> {
  readonly label: string
  readonly color: 'accent' | 'relay' | 'bad' | 'good'
  /** Returns null if the value was not measured. */
  readonly value: (point: Point) => number | null
}

export interface ChartSpec<Point> {
  readonly title: string
  readonly lines: readonly Line<Point>[]
  readonly format: (value: number) => string
  readonly max?: number
}

type Totals = Readonly<Record<string, string>>

/** Describes a chart with a single line. */
export function lineChart<Point>(
  title: string,
  format: ChartSpec<Point>['format'],
  value: Line<Point>['value'],
  color: Line<Point>['color'] = 'accent',
): ChartSpec<Point> {
  return { title, format, lines: [{ label: title, color, value }] }
}

export class ChartPanel<Point extends { readonly atMs: number }> {
  readonly element: HTMLElement
  readonly #specs: readonly ChartSpec<Point>[]
  readonly #charts: Chart<Point>[]
  readonly #note = make('p', { class: 'empty' })
  readonly #table: Table

  /**
   * If `isSparse` is set, each measured value is drawn as a dot, and the number above a chart is
   * the latest measured value.
   */
  constructor(id: string, specs: readonly ChartSpec<Point>[], isSparse = false) {
    this.#specs = specs
    this.#charts = specs.map((spec) => new Chart(spec, isSparse))
    this.#table = new Table('Chart data', [
      'Time',
      ...specs.flatMap(({ lines }) => lines.map(({ label }) => label)),
    ])
    this.element = panel(
      { id, title: 'History', class: 'charts-panel', beside: [this.#note] },
      make('div', { class: 'charts' }, ...this.#charts.map(({ element }) => element)),
      make('details', {}, make('summary', {}, 'Show as a table'), this.#table.element),
    )
  }

  /**
   * `listed` are the points to include in the table. `totals`, keyed by chart title, are shown
   * instead of a chart's latest value.
   */
  show(
    points: readonly Point[],
    listed: readonly Point[],
    note: string,
    totals: Totals = {},
  ): void {
    setText(this.#note, note)
    for (const chart of this.#charts) chart.show(points, totals)
    const cells = (point: Point) =>
      this.#specs.flatMap(({ lines, format }) =>
        lines.map(({ value }) => formatted(value(point), format)),
      )
    this.#table.show(listed.map((point) => [dateTime(point.atMs), ...cells(point)]).reverse())
  }
}

const formatted = (value: number | null, format: (value: number) => string) =>
  value === null ? UNKNOWN : format(value)

const HEIGHT = 116
const DAY_SECONDS = 86_400
/**
 * The possible distances between time labels, in seconds. Labels show no seconds, so they would
 * repeat if they were less than a minute apart.
 */
const TIME_STEPS = [
  ...[1, 2, 5, 10, 15, 30, 60, 180, 360, 720].map((minutes) => minutes * 60),
  ...[1, 2, 7, 15, 30, 90, 180].map((days) => days * DAY_SECONDS),
]

const timeLabel = (at: Date, stepSeconds: number) =>
  stepSeconds < DAY_SECONDS
    ? clock(at.getTime()).slice(0, 5)
    : at.toLocaleDateString('en-GB', { day: 'numeric', month: 'short' })

class Chart<Point extends { readonly atMs: number }> {
  readonly element: HTMLElement
  readonly #spec: ChartSpec<Point>
  readonly #now = make('p', { class: 'chart-now' }, '–')
  readonly #container = make('div', { class: 'chart-place', 'aria-hidden': 'true' })
  readonly #isSparse: boolean
  #plot: uPlot | undefined
  #data: uPlot.AlignedData = [[]]

  constructor(spec: ChartSpec<Point>, isSparse: boolean) {
    this.#spec = spec
    this.#isSparse = isSparse
    this.element = make(
      'figure',
      { class: 'chart' },
      make('figcaption', {}, spec.title),
      this.#now,
      this.#container,
    )
    new ResizeObserver(() => this.#resize()).observe(this.#container)
    matchMedia('(prefers-color-scheme: dark)').addEventListener('change', () => this.#restyle())
  }

  show(points: readonly Point[], totals: Totals): void {
    const { title, lines, format } = this.#spec
    const columns = lines.map(({ value }) => points.map(value))
    this.#data = [points.map(({ atMs }) => atMs / 1_000), ...columns]
    const latest = lines.map(({ label }, index) => {
      const text = formatted(
        columns[index]?.findLast((value) => value !== null || !this.#isSparse) ?? null,
        format,
      )
      return lines.length > 1
        ? `${text} ${label.toLowerCase()}`
        : this.#isSparse
          ? `Latest: ${text}`
          : text
    })
    setText(this.#now, totals[title] ?? latest.join(', '))
    this.#plot?.setData(this.#data)
    this.#resize()
  }

  #restyle(): void {
    this.#plot?.destroy()
    this.#plot = undefined
    this.#resize()
  }

  #resize(): void {
    const width = this.#container.clientWidth
    if (width === 0 || (this.#data[0]?.length ?? 0) === 0) return
    if (this.#plot === undefined)
      this.#plot = new uPlot(this.#options(width), this.#data, this.#container)
    else if (this.#plot.width !== width) this.#plot.setSize({ width, height: HEIGHT })
  }

  #options(width: number): uPlot.Options {
    const style = getComputedStyle(this.#container)
    const color = (name: string) => style.getPropertyValue(`--${name}`).trim()
    const axis = {
      stroke: color('muted'),
      font: `11px ${style.fontFamily}`,
      grid: { stroke: color('line'), width: 1 },
      ticks: { show: false },
    }
    const { lines, format, max } = this.#spec
    return {
      width,
      height: HEIGHT,
      legend: { show: false },
      cursor: { sync: { key: 'history' }, drag: { x: false, y: false }, y: false },
      scales: {
        // Given a single point, uPlot would make the axis years long.
        x: {
          range: ({ data: [times] }) => [
            (times[0] ?? 0) - (times.length === 1 ? 60 : 0),
            times.at(-1) ?? 0,
          ],
        },
        // The axis begins at zero, so that heights are proportional to values.
        y: { range: (_, __, top) => [0, max ?? Math.max(1, top * 1.1)] },
      },
      axes: [
        {
          ...axis,
          space: 60,
          incrs: TIME_STEPS,
          size: 26,
          values: (_, times, __, ___, step) =>
            times.map((each) => timeLabel(new Date(each * 1_000), step)),
        },
        {
          ...axis,
          space: 24,
          size: 74,
          values: (_, values) => values.map((each) => (Number.isInteger(each) ? format(each) : '')),
        },
      ],
      series: [
        {},
        ...lines.map((line, at) => ({
          label: line.label,
          stroke: color(line.color),
          width: 1.75,
          // The second line is dashed, so that the lines can be told apart without colour.
          ...(at > 0 ? { dash: [5, 3] } : { fill: `${color(line.color)}18` }),
          points: {
            show: ({ data }: uPlot) => this.#isSparse || data[0].length === 1,
            size: 4,
            fill: color(line.color),
          },
        })),
      ],
    }
  }
}
