// Draws a time series with uPlot, and keeps it in step with its container and the colour scheme.

import uPlot from 'uplot'
import { clock } from '../format.ts'
import { resolveColor, watchColorScheme } from './canvas-colors.ts'

export interface Line<Point> {
  readonly label: string
  readonly color: 'accent-text' | 'warning' | 'bad' | 'good'
  /** Returns null if the value was not measured. */
  readonly value: (point: Point) => number | null
}

export interface ChartSpec<Point> {
  readonly title: string
  readonly lines: readonly Line<Point>[]
  readonly format: (value: number) => string
  readonly max?: number
}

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

export class Plot<Point extends { readonly atMs: number }> {
  readonly #container: HTMLElement
  readonly #spec: ChartSpec<Point>
  readonly #isSparse: boolean
  readonly #sizes = new ResizeObserver(() => this.#resize())
  readonly #stopWatchingColors = watchColorScheme(() => this.#restyle())
  #plot: uPlot | undefined
  #data: uPlot.AlignedData = [[]]

  constructor(container: HTMLElement, spec: ChartSpec<Point>, isSparse: boolean) {
    this.#container = container
    this.#spec = spec
    this.#isSparse = isSparse
    this.#sizes.observe(container)
  }

  show(points: readonly Point[]): void {
    const seconds = points.map(({ atMs }) => atMs / 1_000)
    this.#data = [seconds, ...this.#spec.lines.map(({ value }) => points.map(value))]

    this.#plot?.setData(this.#data)
    this.#resize()
  }

  dispose(): void {
    this.#sizes.disconnect()
    this.#stopWatchingColors()
    this.#plot?.destroy()
  }

  #restyle(): void {
    this.#plot?.destroy()
    this.#plot = undefined
    this.#resize()
  }

  #resize(): void {
    const width = this.#container.clientWidth
    if (width === 0 || (this.#data[0]?.length ?? 0) === 0) {
      return
    }

    if (this.#plot === undefined) {
      this.#plot = new uPlot(this.#options(width), this.#data, this.#container)
    } else if (this.#plot.width !== width) {
      this.#plot.setSize({ width, height: HEIGHT })
    }
  }

  #options(width: number): uPlot.Options {
    const style = getComputedStyle(this.#container)
    const axis = {
      stroke: resolveColor('muted'),
      font: `11px ${style.fontFamily}`,
      grid: { stroke: resolveColor('border'), width: 1 },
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
          stroke: resolveColor(line.color),
          width: 1.75,
          // The second line is dashed, so that the lines can be told apart without colour.
          ...(at > 0 ? { dash: [5, 3] } : { fill: resolveColor(line.color, 0.1) }),
          points: {
            show: ({ data }: uPlot) => this.#isSparse || data[0].length === 1,
            size: 4,
            fill: resolveColor(line.color),
          },
        })),
      ],
    }
  }
}
