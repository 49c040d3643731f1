// Summarizes a row's samples for the terminal and for the results page: medians, ranges, paired
// ratios, and whether the goals are met.

import { type Goal, median, type Row, WAYPOST } from './benchmark.ts'

/**
 * Formats a number with three significant digits, or as a whole number if it has more digits than
 * that.
 */
export const formatNumber = (value: number) =>
  value >= 99.95 || value === 0 ? Math.round(value).toLocaleString('en-US') : value.toPrecision(3)

export const formatRatio = (value: number) => value.toFixed(value < 10 ? 2 : 1)

/** Returns the median, followed by the lowest and the highest value unless they are the same. */
export function summarize(values: readonly number[], unit: string, format = formatNumber): string {
  const [low, high] = [format(Math.min(...values)), format(Math.max(...values))]
  return `${format(median(values))}${unit && ` ${unit}`}${low === high ? '' : ` (${low}–${high})`}`
}

/**
 * Divides Waypost's samples by a competitor's, run by run. Noise that lasts for a whole run affects
 * both, and so cancels out.
 */
export function ratiosTo({ name, samples }: Row, competitor: string): number[] {
  const [ours, theirs] = [samples[WAYPOST], samples[competitor]]
  if (ours === undefined || ours.length !== theirs?.length) {
    throw new Error(`${name} has no paired samples of ${WAYPOST} and ${competitor}`)
  }

  return ours.map((value, run) => value / theirs[run]!)
}

export const summarizeRatios = (row: Row, competitor: string) =>
  summarize(ratiosTo(row, competitor), '', formatRatio)

export function isMet(row: Row, { max, relativeTo }: Goal): boolean {
  return median(relativeTo === undefined ? row.samples[WAYPOST]! : ratiosTo(row, relativeTo)) <= max
}

export function describeGoal({ unit }: Row, { max, relativeTo }: Goal): string {
  return `at most ${max.toLocaleString('en-US')} ${relativeTo === undefined ? unit : `× ${relativeTo}`}`
}

const NAME_WIDTH = 24

export function formatRow(row: Row): string {
  const contestants = Object.entries(row.samples).map(([name, values]) => {
    const ratio = name === WAYPOST ? '' : `ratio ${summarizeRatios(row, name)}`
    return `${name.padEnd(NAME_WIDTH)}${summarize(values, row.unit).padEnd(31)} ${ratio}`.trimEnd()
  })
  const goals = row.goals.map(
    (goal) =>
      `${'goal'.padEnd(NAME_WIDTH)}${describeGoal(row, goal).padEnd(31)} ${isMet(row, goal) ? 'met' : 'MISSED'}`,
  )
  const unable = (row.unable ?? []).map((name) => `${name.padEnd(NAME_WIDTH)}cannot connect`)
  const caveats = (row.caveats ?? []).map((caveat) => `Measured ${caveat}.`)
  const heading = row.title === row.name ? row.name : `${row.name}: ${row.title}`

  return `${[heading, ...contestants, ...unable, ...goals, ...caveats].join('\n  ')}\n`
}
