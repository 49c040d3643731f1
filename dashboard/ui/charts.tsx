// The History panel of the Network and Operations pages: time-series charts, and the same data as a
// table for screen readers.

import { useLayoutEffect, useRef } from 'hono/jsx/dom'
import uPlot from 'uplot'
import { clock, dateTime, UNKNOWN } from '../format.ts'
import { resolveColor, watchColorScheme } from './canvas-colors.ts'
import { type Column, Panel, Table } from './panel.tsx'

interface SingleLine<Point> {
  readonly format: (value: number) => string
  /** Returns null if the value was not measured. */
  readonly value: (point: Point) => number | null
  readonly color?: LineColor
  /** A fixed end for the y axis. */
  readonly max?: number
}

/** Describes a chart with a single line. */
export function lineChart<Point>(title: string, line: SingleLine<Point>): ChartSpec<Point> {
  const { value, color = 'accent-text', ...axis } = line
  return { title, lines: [{ label: title, color, value }], ...axis }
}

interface Timed {
  readonly atMs: number
}

interface ChartPanelProps<Point> {
  readonly id: string
  readonly note: string
  readonly charts: readonly ChartSpec<Point>[]
  readonly points: readonly Point[]
  /** A selection of the points, because all of them would make the table too long. */
  readonly tablePoints: readonly Point[]
  /** The text above each chart, keyed by its title. A chart without one shows its latest value. */
  readonly headlineByTitle: Readonly<Record<string, string>>
  /**
   * True if most points have no measurement. Each value is then drawn as a dot, and the headline
   * shows the last one that was measured, labelled "Latest".
   */
  readonly hasGaps?: boolean
}

export function ChartPanel<Point extends Timed>(props: ChartPanelProps<Point>) {
  const { id, note, charts, points, tablePoints, headlineByTitle, hasGaps = false } = props

  return (
    <Panel id={id} title="History" class="charts-panel" beside={<p class="empty">{note}</p>}>
      <div class="charts">
        {charts.map((spec) => (
          <figure key={spec.title} class="chart">
            <figcaption>{spec.title}</figcaption>
            <p class="chart-now">
              {headlineByTitle[spec.title] ?? describeLatest({ spec, points, hasGaps })}
            </p>
            <Chart spec={spec} points={points} hasGaps={hasGaps} />
          </figure>
        ))}
      </div>
      <details>
        <summary>Show as a table</summary>
        <Table label="Chart data" columns={tableColumns(charts)} rows={tablePoints.toReversed()} />
      </details>
    </Panel>
  )
}

interface ChartProps<Point> {
  readonly spec: ChartSpec<Point>
  readonly points: readonly Point[]
  readonly hasGaps: boolean
}

function Chart<Point extends Timed>({ spec, points, hasGaps }: ChartProps<Point>) {
  const container = useRef<HTMLDivElement>(null)
  const plot = useRef<Plot<Point>>(null)

  useLayoutEffect(() => {
    plot.current = new Plot(container.current as HTMLElement, spec, { hasGaps })
    return () => plot.current?.dispose()
  }, [spec, hasGaps])

  // A new plot needs the points too.
  useLayoutEffect(() => plot.current?.show(points), [points, spec, hasGaps])

  return <div ref={container} class="chart-place" aria-hidden="true" />
}

/** Returns the text above a chart: the latest value of each of its lines. */
function describeLatest<Point>({ spec, points, hasGaps }: ChartProps<Point>): string {
  const texts = spec.lines.map(({ label, value }) => {
    const values = points.map(value)
    const latest = hasGaps ? values.findLast((measured) => measured !== null) : values.at(-1)
    const text = formatValue(latest ?? null, spec.format)
    return spec.lines.length > 1 ? `${text} ${label.toLowerCase()}` : text
  })

  return `${hasGaps ? 'Latest: ' : ''}${texts.join(', ')}`
}

function tableColumns<Point extends Timed>(charts: readonly ChartSpec<Point>[]): Column<Point>[] {
  const values = charts.flatMap(({ lines, format }) =>
    lines.map(({ label, value }) => ({
      heading: label,
      cell: (point: Point) => formatValue(value(point), format),
    })),
  )

  return [{ heading: 'Time', cell: ({ atMs }) => dateTime(atMs) }, ...values]
}

const formatValue = (value: number | null, format: (value: number) => string) =>
  value === null ? UNKNOWN : format(value)

// ---- drawing one chart --------------------------------------------------------------------------

/** The name of a colour in the stylesheet. */
type LineColor = 'accent-text' | 'warning' | 'bad' | 'good'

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

/** Keeps a uPlot in step with its container and the colour scheme. */
class Plot<Point extends { readonly atMs: number }> {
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
