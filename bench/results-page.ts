// Renders the generated parts of docs/benchmarks.md. The page asks for them with a pair of
// comments, of which the first names the section and the rows that belong in it:
// `<!-- results edge: mail join -->` … `<!-- end -->`.

import { formatMarkdown } from '../scripts/format/markdown.ts'
import { type Row, WAYPOST } from './benchmark.ts'
import { drawChart, type Panel } from './chart.ts'
import { describeGoal, isMet, summarize, summarizeRatios } from './report.ts'

export const PAGE = 'docs/benchmarks.md'
export const RESULTS = 'bench/results.json'

export interface Result extends Row {
  readonly date: string
  readonly commit: string
  readonly machine: string
}

interface Section {
  readonly table: readonly (readonly string[])[]
  readonly panels: readonly Panel[]
}

const SECTION = /(<!-- results (\w+): (.*?) -->).*?(?=<!-- end -->)/gs

function comparisons(rows: readonly Row[]): Section {
  const lines = rows.map((row) => {
    const others = Object.entries(row.samples).filter(([name]) => name !== WAYPOST)
    return [
      row.title,
      summarize(row.samples[WAYPOST]!, row.unit),
      others
        .map(
          ([name, values]) =>
            `${name}: ${summarize(values, row.unit)}, ratio ${summarizeRatios(row, name)}`,
        )
        .join('<br>'),
      row.goals
        .map((goal) => `${describeGoal(row, goal)}: ${isMet(row, goal) ? 'met' : '**missed**'}`)
        .join('<br>'),
    ]
  })
  const panels = rows.map(({ title, unit, samples }) => ({
    title,
    unit,
    bars: Object.entries(samples).map(([label, values]) => ({
      label,
      values,
      isOurs: label === WAYPOST,
    })),
  }))
  return { table: [['', WAYPOST, 'Others', 'Goal'], ...lines], panels }
}

/**
 * Scaling rows are named `scaling/SIZE/METRIC`. The table has a line for each metric, and a column
 * for each size.
 */
function growth(rows: readonly Row[]): Section {
  const sizeOf = ({ name }: Row) => Number(name.split('/')[1])
  const labelOf = (row: Row) => `${sizeOf(row).toLocaleString('en-US')} peers`
  const sorted = rows.toSorted((a, b) => sizeOf(a) - sizeOf(b))
  const panels = [...Map.groupBy(sorted, ({ title }) => title)].map(([title, sizes]) => ({
    title,
    unit: sizes[0]!.unit,
    bars: sizes.map((row) => ({
      label: labelOf(row),
      values: row.samples[WAYPOST]!,
      isOurs: true,
    })),
  }))
  const lines = panels.map(({ title, unit, bars }) => [
    title,
    ...bars.map(({ values }) => summarize(values, unit)),
  ])
  return { table: [['', ...new Set(sorted.map(labelOf))], ...lines], panels }
}

function provenance(results: readonly Result[]): string {
  const groups = Map.groupBy(
    results,
    ({ date, commit, machine }) => `on ${date} at commit ${commit}, using ${machine}`,
  )
  const sentences = [...groups].map(([circumstances, rows]) => {
    // The scaling rows of one size are always measured together, so they are named together.
    const names = new Set(
      rows.map(({ name }) => `\`${name.replace(/(?<=^scaling\/\d+)\/.*/, '')}\``),
    )
    return `Measured ${circumstances}${groups.size > 1 ? `: ${[...names].join(', ')}` : ''}.`
  })
  return sentences.join('\n')
}

/** Returns the contents of the page and its charts by path, and the results that they show. */
export function renderPage(page: string, results: readonly Result[]) {
  const files = new Map<string, string>()
  const shown: Result[] = []
  const rendered = page.replaceAll(SECTION, (_, opening: string, id: string, names: string) => {
    const rows = names
      .split(' ')
      .flatMap((wanted) => results.filter(({ name }) => `${name}/`.startsWith(`${wanted}/`)))
    if (rows.length === 0) return `${opening}\n\nNo results have been published yet.\n\n`
    shown.push(...rows)
    const { table, panels } = id === 'scaling' ? growth(rows) : comparisons(rows)
    const [head = [], ...body] = table
    const lines = [head, head.map(() => '---'), ...body].map((cells) => `| ${cells.join(' | ')} |`)
    const [image, description] = [
      `images/benchmarks/${id}.svg`,
      'Bar charts of the results in the following table',
    ]
    files.set(`docs/${image}`, drawChart(description, panels))
    return `${opening}\n\n![${description}](${image})\n\n${lines.join('\n')}\n\n${provenance(rows)}\n\n`
  })
  return { files: files.set(PAGE, formatMarkdown(rendered)), shown }
}
