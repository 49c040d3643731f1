// Turns measurements into the tables of docs/cost.md.

import { FREE_PLAN, type Meters } from '../../protocol/core/testing/ledger.ts'
import type { Measurement, Scenario } from './scenarios.ts'

export type Result = Pick<Scenario, 'title' | 'unit'> & Measurement

/**
 * The Workers Paid plan in US dollars, as of 2026-11-21: the amount included each month, and the
 * price of each further million.
 */
const PLAN_DOLLARS = 5
const METERS = [
  { name: 'workerRequests', title: 'Worker requests', included: 10e6, perMillion: 0.3 },
  { name: 'objectRequests', title: 'object requests', included: 1e6, perMillion: 0.15 },
  { name: 'objectGbSeconds', title: 'GB-seconds', included: 400_000, perMillion: 12.5 },
  { name: 'rowsRead', title: 'rows read', included: 25e9, perMillion: 0.001 },
  { name: 'rowsWritten', title: 'rows written', included: 50e6, perMillion: 1 },
] as const

const USERS = 1_000
const HOURS_PER_USER = 2

const format = (value: number) => value.toLocaleString('en-US', { maximumSignificantDigits: 3 })

function table(titles: readonly string[], rows: readonly (readonly string[])[]): string {
  return [titles, titles.map(() => '---'), ...rows]
    .map((cells) => `| ${cells.join(' | ')} |`)
    .join('\n')
}

export function tables(results: readonly Result[]): string {
  const measured = results.map(({ title, unit, note, meters, units }) => [
    note === undefined ? title : `${title} (${note})`,
    unit,
    ...METERS.map(({ name }) => format(meters[name] / units)),
    format((meters.socketMessages + meters.pings) / units),
  ])

  const sessions = results.filter(({ unit }) => unit === 'user-hour')
  const titles = METERS.map(({ title }) => title)
  return [
    table(['Scenario', 'per', ...titles, 'socket messages'], measured),
    `A day with ${format(USERS)} users who spend ${HOURS_PER_USER} hours each, as a share of the Free plan's daily limits:`,
    table(['Scenario', ...titles, 'Paid plan, per month'], sessions.map(projection)),
    'The daily users that fit into the Free plan, depending on how its limit counts socket messages:',
    table(
      ['Scenario', 'if 20 messages are one request', 'if each message is one request'],
      sessions.map(capacities),
    ),
  ].join('\n\n')
}

function projection({ title, meters, units }: Result): string[] {
  const day = METERS.map((meter) => ({
    ...meter,
    used: (meters[meter.name] / units) * USERS * HOURS_PER_USER,
  }))
  const shares = day.map(({ name, used }) => used / FREE_PLAN[name])
  const dollars = day.reduce(
    (sum, { used, included, perMillion }) =>
      sum + (Math.max(0, 30 * used - included) / 1e6) * perMillion,
    PLAN_DOLLARS,
  )

  const percentages = shares.map((share) => `${Math.round(100 * share)}%`)
  return [title, ...percentages, `$${dollars.toFixed(2)}`]
}

/** Cloudflare documents its ratio for socket messages only for billing, so we count both ways. */
function capacities({ title, meters, units }: Result): string[] {
  const { calls, alarms, socketMessages, pings } = meters
  const withoutRatio = { ...meters, objectRequests: calls + alarms + socketMessages + pings }

  const countUsersThatFit = (usage: Meters) => {
    const hoursThatFit = METERS.map(({ name }) => FREE_PLAN[name] / (usage[name] / units))
    return format(Math.floor(Math.min(...hoursThatFit) / HOURS_PER_USER))
  }

  return [title, countUsersThatFit(meters), countUsersThatFit(withoutRatio)]
}

/** Lists each counter of a whole run by route, class and method, largest first. */
export function breakdown({ by }: Meters): string {
  const lines = Object.entries(by).map(([counter, amounts]) => {
    const largestFirst = Object.entries(amounts).sort(([, a], [, b]) => b - a)
    return `  ${counter}: ${largestFirst.map(([label, amount]) => `${label} ${amount}`).join(', ') || 0}`
  })

  return lines.join('\n')
}
