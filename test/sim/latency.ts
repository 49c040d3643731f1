// Models the latency between nodes. By default, a seed places the nodes on a map fitted to
// PlanetLab measurements (round trips of 32 ms at p10, 135 ms at p50 and 291 ms at p90), so results
// are the same on every machine. `measuredLatency` uses the raw measurements instead, if
// WAYPOST_PLANETLAB names their file (see README.md).

import { existsSync, readFileSync } from 'node:fs'
import type { Region } from '../../protocol/core/edge/regions.ts'
import type { Random } from './random.ts'

/** Returns the one-way latency in ms, which is the same in both directions. */
export type Latency = (from: string, to: string) => number

export interface Position {
  readonly region: Region
  readonly x: number
  readonly y: number
  readonly accessMs: number
}

/**
 * The centres of the regions on the map, where distance is round-trip time in milliseconds.
 * `weight` is the region's percentage of hosts.
 */
const REGIONS = [
  { region: 'enam', x: 0, y: 0, weight: 33 },
  { region: 'wnam', x: 68, y: 10, weight: 17 },
  { region: 'weur', x: -95, y: 15, weight: 30 },
  { region: 'apac', x: 175, y: 110, weight: 12 },
  { region: 'sam', x: 20, y: 165, weight: 4 },
  { region: 'oc', x: 215, y: -60, weight: 4 },
] as const

export function seededLatency(random: Random): Latency {
  const positions = new Map<string, Position>()
  const locate = (name: string) => {
    const known = positions.get(name)
    if (known !== undefined) {
      return known
    }

    // A node's position depends only on its name, not on the order of the calls.
    const position = randomPosition(random.fork(name))
    positions.set(name, position)
    return position
  }

  return (from, to) => oneWayMs(locate(from), locate(to))
}

function pickRegion(random: Random): (typeof REGIONS)[number] {
  let remaining = random.below(100)
  const region = REGIONS.find(({ weight }) => {
    remaining -= weight
    return remaining < 0
  })

  return region ?? REGIONS[0]
}

/** Returns the centre of a region, for use as a server's position. */
export function centreOf(name: Region): Position {
  const { region, x, y } = REGIONS.find((known) => known.region === name) ?? REGIONS[0]
  return { region, x, y, accessMs: 0 }
}

export function oneWayMs(a: Position, b: Position): number {
  return (Math.hypot(a.x - b.x, a.y - b.y) + a.accessMs + b.accessMs) / 2
}

export function randomPosition(random: Random): Position {
  const region = pickRegion(random)
  const spread = () => (random.unit() + random.unit() - 1) * 30
  return {
    region: region.region,
    x: region.x + spread(),
    y: region.y + spread(),
    accessMs: 2 + random.exponential(9),
  }
}

const MEASUREMENTS_FILE = process.env.WAYPOST_PLANETLAB ?? ''

/**
 * Returns the round trips between all pairs of PlanetLab hosts, or undefined if the file does not
 * exist. The file holds either the published square matrix, of which we take the smaller direction,
 * or only its lower triangle.
 */
function measuredRoundTrips(): number[][] | undefined {
  if (!existsSync(MEASUREMENTS_FILE)) {
    return undefined
  }

  const lines = readFileSync(MEASUREMENTS_FILE, 'utf8').trimEnd().split('\n')
  const rows = lines.map(parseNumbers)

  const oneDirectionMs = (from: number, to: number) => rows[from]?.[to] ?? Number.POSITIVE_INFINITY
  const roundTripMs = (a: number, b: number) =>
    a === b ? 0 : Math.round(Math.min(oneDirectionMs(a, b), oneDirectionMs(b, a)))

  return rows.map((_, a) => rows.map((_, b) => roundTripMs(a, b)))
}

function parseNumbers(line: string): number[] {
  const fields = line.split(/[,\s]+/)
  return fields.filter((field) => field !== '').map(Number)
}

/** Returns undefined if the file with the measurements does not exist. */
export function measuredLatency(random: Random): Latency | undefined {
  const rows = measuredRoundTrips()
  if (rows === undefined) {
    return undefined
  }

  const hosts = rows.length
  const hostByName = new Map<string, number>()
  const host = (name: string) => {
    const known = hostByName.get(name) ?? random.fork(name).below(hosts)
    hostByName.set(name, known)
    return known
  }

  return (from, to) => {
    const a = host(from)
    const b = host(to)
    const roundTripMs = a === b ? 1 : (rows[Math.max(a, b)]?.[Math.min(a, b)] ?? 0)
    return Math.max(0.5, roundTripMs / 2)
  }
}
