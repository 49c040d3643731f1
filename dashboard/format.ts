// Formats numbers, times, ids and regions for display.

import { count, milliseconds } from '../protocol/core/base/format.ts'

export { count, duration, plural } from '../protocol/core/base/format.ts'

export function bytes(byteCount: number): string {
  const units = ['bytes', 'KiB', 'MiB', 'GiB'] as const
  let size = byteCount
  let unit = 0
  while (size >= 1023.5 && unit < units.length - 1) {
    size /= 1024
    unit++
  }

  return `${rounded(size)} ${units[unit]}`
}

/** Rounds to one decimal place. */
export const rounded = (value: number): string => count(Math.round(value * 10) / 10)

/** Shown in place of a value that was not measured. */
export const UNKNOWN = '–'
export const percent = (fraction: number | null) =>
  fraction === null ? UNKNOWN : `${count(100 * fraction)} %`
export const latency = (ms: number | null) => (ms === null ? UNKNOWN : `${milliseconds(ms)} ms`)

export function clock(atMs: number): string {
  return new Date(atMs).toLocaleTimeString('en-GB')
}

export function dateTime(ms: number): string {
  return new Date(ms).toLocaleString('en-GB', { dateStyle: 'medium', timeStyle: 'short' })
}

/** Shortens an id to its last characters, because all ids begin with the same multihash prefix. */
export const shortId = (id: string): string => `…${id.slice(-6)}`

/** Display names for Cloudflare's region codes. */
const REGION_NAMES: Readonly<Record<string, string>> = {
  wnam: 'Western North America',
  enam: 'Eastern North America',
  sam: 'South America',
  weur: 'Western Europe',
  eeur: 'Eastern Europe',
  me: 'Middle East',
  afr: 'Africa',
  apac: 'Asia-Pacific',
  oc: 'Oceania',
  unknown: 'Unknown region',
}

/** The region codes in the order that the legend uses. */
export const REGION_ORDER: readonly string[] = Object.keys(REGION_NAMES)

export function regionName(region: string): string {
  return REGION_NAMES[region] ?? region
}
