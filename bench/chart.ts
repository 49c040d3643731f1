// Draws the headline results as one SVG chart. Each bar is the median ratio of Waypost to a
// competitor, and its whisker is the range of the runs. The scale is logarithmic, so that half the
// time and twice the time are equally long bars.

import { median } from './benchmark.ts'
import { formatRatio } from './report.ts'

export interface Bar {
  readonly title: string
  readonly competitor: string
  readonly ratios: readonly number[]
  /** The machine could not provide the whole scenario. */
  readonly isSimplified: boolean
}

/** The chart is narrow, so that its text stays readable on a phone. */
const WIDTH = 480
const MARGIN = 16
const HEADER_HEIGHT = 44
const ROW_HEIGHT = 44
const BAR_HEIGHT = 14
/** The bars lie to the right of their values. */
const PLOT_LEFT = 210
const PLOT_WIDTH = WIDTH - PLOT_LEFT - MARGIN

/**
 * The chart has its own background, so it is also readable on a page whose theme differs from the
 * system's.
 */
const STYLE = `
svg { --paper: #ffffff; --ink: #1f2328; --faint: #59636e; --track: #eff2f5; --win: #3b82f6; --loss: #e8833a; font: 14px system-ui, sans-serif }
@media (prefers-color-scheme: dark) { svg { --paper: #161b22; --ink: #e6edf3; --faint: #9198a1; --track: #262c36; --loss: #d9742b } }
text { fill: var(--ink) }
path { stroke: var(--ink); fill: none }
.strong { font-weight: 600 }
.faint { fill: var(--faint) }
.paper { fill: var(--paper) }
.track { fill: var(--track) }
.win { fill: var(--win) }
.loss { fill: var(--loss) }
`

type Scale = (ratio: number) => number

const escapeXml = (text: string) => text.replaceAll('&', '&amp;').replaceAll('<', '&lt;')

/** The scale leaves room for the header's words on both sides of a tie. */
function scaleFor(bars: readonly Bar[]): Scale {
  const ratios = bars.flatMap((bar) => bar.ratios)
  const lowest = Math.log(Math.min(0.5, ...ratios))
  const highest = Math.log(Math.max(2, ...ratios))
  const left = Math.min(lowest, -highest / 2)
  const right = Math.max(highest, -lowest / 2)

  return (ratio) => Math.round(PLOT_LEFT + ((Math.log(ratio) - left) / (right - left)) * PLOT_WIDTH)
}

function drawBar(bar: Bar, top: number, xOf: Scale): string[] {
  const { competitor, ratios } = bar
  const title = bar.isSimplified ? `${bar.title} *` : bar.title
  const ratio = median(ratios)
  const y = top + 20
  const box = (kind: string, x: number, width: number) =>
    `<rect class="${kind}" x="${x}" y="${y}" width="${width}" height="${BAR_HEIGHT}"/>`

  const value = `<tspan class="strong">${formatRatio(ratio)} ×</tspan> ${escapeXml(competitor)}`
  const elements = [
    `<text class="faint" x="${MARGIN}" y="${top + 13}">${escapeXml(title)}</text>`,
    `<text x="${MARGIN}" y="${y + 12}">${value}</text>`,
    box('track', PLOT_LEFT, PLOT_WIDTH),
    box(ratio <= 1 ? 'win' : 'loss', xOf(Math.min(ratio, 1)), Math.abs(xOf(ratio) - xOf(1))),
    `<path d="M${xOf(1)} ${y - 2}v${BAR_HEIGHT + 4}"/>`,
  ]

  const low = xOf(Math.min(...ratios))
  const high = xOf(Math.max(...ratios))
  if (high > low) {
    elements.push(`<path d="M${low} ${y + BAR_HEIGHT / 2 - 3}v6m0 -3H${high}m0 -3v6"/>`)
  }

  return elements
}

function noteOn(bars: readonly Bar[]): string | undefined {
  if (bars.length === 0) {
    return 'No results have been published yet.'
  }

  return bars.some(({ isSimplified }) => isSimplified) ? '* In a simplified setup' : undefined
}

export function drawChart(description: string, bars: readonly Bar[]): string {
  const xOf = scaleFor(bars)
  const note = noteOn(bars)
  const bottom = HEADER_HEIGHT + bars.length * ROW_HEIGHT
  const height = bottom + (note === undefined ? MARGIN / 2 : 2 * MARGIN)
  const elements = [
    `<text class="strong" x="${MARGIN}" y="28">Waypost needs</text>`,
    `<text x="${xOf(1) - 8}" y="28" text-anchor="end">← less</text>`,
    `<text x="${xOf(1) + 8}" y="28">more →</text>`,
    ...bars.flatMap((bar, index) => drawBar(bar, HEADER_HEIGHT + index * ROW_HEIGHT, xOf)),
  ]

  if (note !== undefined) {
    elements.push(`<text class="faint" x="${MARGIN}" y="${bottom + MARGIN}">${note}</text>`)
  }

  return `<svg xmlns="http://www.w3.org/2000/svg" width="${WIDTH}" height="${height}" viewBox="0 0 ${WIDTH} ${height}" role="img">
<title>${escapeXml(description)}</title>
<style>${STYLE}</style>
<rect class="paper" width="${WIDTH}" height="${height}" rx="8"/>
${elements.join('\n')}
</svg>
`
}
