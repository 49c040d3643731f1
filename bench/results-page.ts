// Renders the generated parts of docs/benchmarks.md. The page asks for them with a pair of
// comments, of which the first names the section and the rows that belong in it:
// `<!-- results edge: mail join -->` … `<!-- end -->`. The section `headline` also fills the chart,
// which the README shows too.

import { formatMarkdown } from '../scripts/format-markdown.ts'
import { type Row, WAYPOST } from './benchmark.ts'
import { type Bar, drawChart } from './chart.ts'
import { describeGoal, isMet, ratiosTo, summarize, summarizeRatios } from './report.ts'

export const PAGE = 'docs/benchmarks.md'
export const CHART = 'docs/images/benchmarks/headline.svg'
export const RESULTS = 'bench/results.json'

export interface Result extends Row {
  readonly date: string
  readonly commit: string
  readonly machine: string
}

type Table = readonly (readonly string[])[]

const SECTION = /(<!-- results ([\w-]+): (.*?) -->).*?(?=<!-- end -->)/gs

function comparisons(rows: readonly Row[]): Table {
  const hasGoals = rows.some(({ goals }) => goals.length > 0)
  const lines = rows.map((row) => {
    const caveats = (row.caveats ?? []).map((caveat) => `**Measured ${caveat}.**`)
    const others = competitorsOf(row).map((name) => {
      return `${name}: ${summarize(row.samples[name]!, row.unit)}, ratio ${summarizeRatios(row, name)}`
    })
    const unable = (row.unable ?? []).map((name) => `${name}: cannot connect`)
    const goals = row.goals.map((goal) => {
      return `${describeGoal(row, goal)}: ${isMet(row, goal) ? 'met' : '**missed**'}`
    })

    const cells = [
      [row.title, ...caveats],
      [summarize(row.samples[WAYPOST]!, row.unit)],
      [...others, ...unable],
      ...(hasGoals ? [goals] : []),
    ]

    return cells.map((cell) => cell.join('<br>'))
  })

  return [['', WAYPOST, 'Others', ...(hasGoals ? ['Goal'] : [])], ...lines]
}

function competitorsOf({ samples }: Row): string[] {
  return Object.keys(samples).filter((name) => name !== WAYPOST)
}

/**
 * Compares each row with its first competitor. The edge's CPU time is left out, because its
 * baseline is not another library.
 */
function barsOf(rows: readonly Row[]): Bar[] {
  const charted = rows.filter(({ name }) => !name.startsWith('startup/'))
  return charted.map((row) => {
    const competitor = competitorsOf(row)[0]!
    const isSimplified = Boolean(row.caveats?.length)
    return { title: row.title, competitor, ratios: ratiosTo(row, competitor), isSimplified }
  })
}

/**
 * Scaling rows are named `scaling/SIZE/METRIC`. The table has a line for each metric, and a column
 * for each size.
 */
function growth(rows: readonly Row[]): Table {
  const sizeOf = ({ name }: Row) => Number(name.split('/')[1])
  const labelOf = (row: Row) => `${sizeOf(row).toLocaleString('en-US')} peers`
  const sorted = rows.toSorted((a, b) => sizeOf(a) - sizeOf(b))
  const lines = [...Map.groupBy(sorted, ({ title }) => title)].map(([title, sizes]) => [
    title,
    ...sizes.map(({ samples, unit }) => summarize(samples[WAYPOST]!, unit)),
  ])

  return [['', ...new Set(sorted.map(labelOf))], ...lines]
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

/** Returns the contents of the page and its chart by path, and the results that they show. */
export function renderPage(page: string, results: readonly Result[]) {
  const files = new Map<string, string>()
  const shown: Result[] = []

  const rendered = page.replaceAll(SECTION, (_, opening: string, id: string, names: string) => {
    const rows = names
      .split(' ')
      .flatMap((wanted) => results.filter(({ name }) => `${name}/`.startsWith(`${wanted}/`)))

    if (id === 'headline') {
      files.set(
        CHART,
        drawChart("Waypost's time and size relative to other libraries", barsOf(rows)),
      )
    }

    if (rows.length === 0) {
      return `${opening}\n\nNo results have been published yet.\n\n`
    }

    shown.push(...rows)
    const [head = [], ...body] = id === 'scaling' ? growth(rows) : comparisons(rows)
    const lines = [head, head.map(() => '---'), ...body].map((cells) => `| ${cells.join(' | ')} |`)

    return `${opening}\n\n${lines.join('\n')}\n\n${provenance(rows)}\n\n`
  })

  return { files: files.set(PAGE, formatMarkdown(rendered)), shown }
}
