// Draws results as an SVG bar chart with one panel for each quantity. A bar shows the median, and
// its whisker shows the range of the runs.

import { median } from './benchmark.ts'
import { formatNumber } from './report.ts'

export interface Panel {
  readonly title: string
  readonly unit: string
  readonly bars: readonly {
    readonly label: string
    readonly values: readonly number[]
    readonly isOurs: boolean
  }[]
}

/** The chart is narrow, so that its text stays readable on a phone. */
const WIDTH = 480
const MARGIN = 16
const LABEL_WIDTH = 104
const VALUE_WIDTH = 96
const TITLE_HEIGHT = 26
const BAR_PITCH = 22
const BAR_HEIGHT = 14

/**
 * The chart has its own background, so it is also readable on a page whose theme differs from the
 * system's.
 */
const STYLE = `
svg { --paper: #ffffff; --ink: #1f2328; --ours: #3b82f6; --theirs: #b6bec8; font: 14px system-ui, sans-serif }
@media (prefers-color-scheme: dark) { svg { --paper: #161b22; --ink: #e6edf3; --ours: #3b82f6; --theirs: #57606a } }
text { fill: var(--ink) }
path { stroke: var(--ink) }
.title { font-weight: 600 }
.paper { fill: var(--paper) }
.ours { fill: var(--ours) }
.theirs { fill: var(--theirs) }
`

const escapeXml = (text: string) => text.replaceAll('&', '&amp;').replaceAll('<', '&lt;')

function drawPanel({ title, unit, bars }: Panel, top: number): string[] {
  const left = MARGIN + LABEL_WIDTH
  const highest = Math.max(...bars.flatMap(({ values }) => values))
  const xOf = (value: number) =>
    Math.round(left + (value / highest) * (WIDTH - left - VALUE_WIDTH - MARGIN))
  const drawn = bars.flatMap(({ label, values, isOurs }, index) => {
    const y = top + TITLE_HEIGHT + index * BAR_PITCH
    const [low, high, middle] = [
      xOf(Math.min(...values)),
      xOf(Math.max(...values)),
      y + BAR_HEIGHT / 2,
    ]
    const width = Math.max(1, xOf(median(values)) - left)
    return [
      `<text x="${MARGIN}" y="${y + 12}">${escapeXml(label)}</text>`,
      `<rect class="${isOurs ? 'ours' : 'theirs'}" x="${left}" y="${y}" width="${width}" height="${BAR_HEIGHT}"/>`,
      ...(high > low
        ? [`<path d="M${low} ${middle - 3}v6m0 -3H${high}m0 -3v6" fill="none"/>`]
        : []),
      `<text x="${high + 6}" y="${y + 12}">${formatNumber(median(values))} ${escapeXml(unit)}</text>`,
    ]
  })
  return [`<text class="title" x="${MARGIN}" y="${top + 14}">${escapeXml(title)}</text>`, ...drawn]
}

export function drawChart(title: string, panels: readonly Panel[]): string {
  const elements: string[] = []
  let height = MARGIN
  for (const panel of panels) {
    elements.push(...drawPanel(panel, height))
    height += TITLE_HEIGHT + panel.bars.length * BAR_PITCH + MARGIN / 2
  }
  return `<svg xmlns="http://www.w3.org/2000/svg" width="${WIDTH}" height="${height}" viewBox="0 0 ${WIDTH} ${height}" role="img">
<title>${escapeXml(title)}</title>
<style>${STYLE}</style>
<rect class="paper" width="${WIDTH}" height="${height}" rx="8"/>
${elements.join('\n')}
</svg>
`
}
