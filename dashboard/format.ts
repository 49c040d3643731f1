// Formats numbers, times and ids for display.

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
