// Draws a time series with uPlot, and keeps it in step with its container and the colour scheme.

import uPlot from 'uplot'
import { clock } from '../format.ts'
import { resolveColor, watchColorScheme } from './canvas-colors.ts'

/** The name of a colour in the stylesheet. */
export type LineColor = 'accent-text' | 'warning' | 'bad' | 'good'

interface Line<Point> {
  readonly label: string
  readonly color: LineColor
  /** Returns null if the value was not measured. */
  readonly value: (point: Point) => number | null
}

export interface ChartSpec<Point> {
  readonly title: string
  readonly lines: readonly Line<Point>[]
  readonly format: (value: number) => string
  /** A fixed end for the y axis. */
  readonly max?: number
}

const HEIGHT = 116
/** The y axis ends this far above the highest value. */
const HEADROOM = 1.1
const DAY_SECONDS = 86_400
/**
 * The possible distances between time labels, in seconds. Labels show no seconds, so they would
 * repeat if they were less than a minute apart.
 */
const TIME_STEPS = [
  ...[1, 2, 5, 10, 15, 30, 60, 180, 360, 720].map((minutes) => minutes * 60),
  ...[1, 2, 7, 15, 30, 90, 180].map((days) => days * DAY_SECONDS),
]

function timeLabel(seconds: number, stepSeconds: number): string {
  const ms = seconds * 1_000
  if (stepSeconds < DAY_SECONDS) {
    return clock(ms).slice(0, 'hh:mm'.length)
  }

  return new Date(ms).toLocaleDateString('en-GB', { day: 'numeric', month: 'short' })
}

/** Given a single point, uPlot would make the axis years long, so we make it a minute. */
function timeRange({ data: [times] }: uPlot): uPlot.Range.MinMax {
  const first = times[0] ?? 0
  const last = times.at(-1) ?? 0
  return times.length === 1 ? [first - 60, last] : [first, last]
}

export class Plot<Point extends { readonly atMs: number }> {
  readonly #container: HTMLElement
  readonly #spec: ChartSpec<Point>
  /** Marks each value with a dot, because one between two gaps has no line. */
  readonly #hasGaps: boolean
  readonly #resizeObserver = new ResizeObserver(() => this.#createOrResize())
  readonly #stopWatchingColors = watchColorScheme(() => this.#restyle())
  #plot: uPlot | undefined
  #data: uPlot.AlignedData = [[]]

  constructor(container: HTMLElement, spec: ChartSpec<Point>, { hasGaps = false } = {}) {
    this.#container = container
    this.#spec = spec
    this.#hasGaps = hasGaps
    this.#resizeObserver.observe(container)
  }

  show(points: readonly Point[]): void {
    const seconds = points.map(({ atMs }) => atMs / 1_000)
    this.#data = [seconds, ...this.#spec.lines.map(({ value }) => points.map(value))]

    this.#plot?.setData(this.#data)
    this.#createOrResize()
  }

  dispose(): void {
    this.#resizeObserver.disconnect()
    this.#stopWatchingColors()
    this.#plot?.destroy()
  }

  /** The colours are part of the plot's options, so a new colour scheme needs a new plot. */
  #restyle(): void {
    this.#plot?.destroy()
    this.#plot = undefined
    this.#createOrResize()
  }

  /** Creates the plot once it is visible and has data, and later keeps it at the right width. */
  #createOrResize(): void {
    const width = this.#container.clientWidth
    const pointCount = this.#data[0]?.length ?? 0
    if (width === 0 || pointCount === 0) {
      return
    }

    if (this.#plot === undefined) {
      this.#plot = new uPlot(this.#options(width), this.#data, this.#container)
    } else if (this.#plot.width !== width) {
      this.#plot.setSize({ width, height: HEIGHT })
    }
  }

  #options(width: number): uPlot.Options {
    const { lines, max } = this.#spec

    return {
      width,
      height: HEIGHT,
      legend: { show: false },
      cursor: { sync: { key: 'history' }, drag: { x: false, y: false }, y: false },
      scales: {
        x: { range: timeRange },
        // The axis begins at zero, so that heights are proportional to values.
        y: { range: (_plot, _lowest, highest) => [0, max ?? Math.max(1, highest * HEADROOM)] },
      },
      axes: this.#axes(),
      // The first series holds the times, and needs no options.
      series: [{}, ...lines.map((line, index) => this.#series(line, index))],
    }
  }

  #axes(): uPlot.Axis[] {
    const style = {
      stroke: resolveColor('muted'),
      font: `11px ${getComputedStyle(this.#container).fontFamily}`,
      grid: { stroke: resolveColor('border'), width: 1 },
      ticks: { show: false },
    }

    const timeAxis: uPlot.Axis = {
      ...style,
      space: 60,
      size: 26,
      incrs: TIME_STEPS,
      values: (_plot, times, _axis, _space, step) => times.map((time) => timeLabel(time, step)),
    }

    const valueLabel = (value: number) => (Number.isInteger(value) ? this.#spec.format(value) : '')
    const valueAxis: uPlot.Axis = {
      ...style,
      space: 24,
      size: 74,
      values: (_plot, values) => values.map(valueLabel),
    }

    return [timeAxis, valueAxis]
  }

  #series({ label, color }: Line<Point>, index: number): uPlot.Series {
    // The second line is dashed, so that the lines can be told apart without colour.
    const pattern = index === 0 ? { fill: resolveColor(color, 0.1) } : { dash: [5, 3] }

    return {
      label,
      stroke: resolveColor(color),
      width: 1.75,
      ...pattern,
      points: {
        show: ({ data: [times] }) => this.#hasGaps || times.length === 1,
        size: 4,
        fill: resolveColor(color),
      },
    }
  }
}
