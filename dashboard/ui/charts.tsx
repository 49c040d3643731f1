// The History panel of the Network and Operations pages: time-series charts, and the same data as a
// table for screen readers.

import { useLayoutEffect, useRef } from 'hono/jsx/dom'
import { dateTime, UNKNOWN } from '../format.ts'
import { Panel } from './panel.tsx'
import { type ChartSpec, type LineColor, Plot } from './plot.ts'
import { type Column, Table } from './table.tsx'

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
