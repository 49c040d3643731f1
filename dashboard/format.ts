// Formats numbers, times and ids for display.

const number = new Intl.NumberFormat('en')

/** Rounds to whole milliseconds, because the clocks of browsers and edges are coarse. */
export function milliseconds(ms: number): string {
  return ms > 0 && ms < 0.5 ? '<1' : number.format(Math.round(ms))
}

export function duration(ms: number): string {
  const seconds = Math.max(0, Math.round(ms / 1_000))
  if (seconds < 60) {
    return `${seconds} s`
  }

  const minutes = Math.floor(seconds / 60)
  if (minutes < 60) {
    return `${minutes} min ${seconds % 60} s`.replace(' 0 s', '')
  }

  const hours = Math.floor(minutes / 60)
  return hours < 48
    ? `${hours} h ${minutes % 60} min`.replace(' 0 min', '')
    : `${Math.floor(hours / 24)} days`
}

export function bytes(count: number): string {
  const units = ['bytes', 'KiB', 'MiB', 'GiB'] as const
  let size = count
  let unit = 0
  while (size >= 1023.5 && unit < units.length - 1) {
    size /= 1024
    unit++
  }

  return `${number.format(Math.round(size * 10) / 10)} ${units[unit]}`
}

export const count = (value: number): string => number.format(value)
export const plural = (value: number, noun: string): string =>
  `${count(value)} ${noun}${value === 1 ? '' : 's'}`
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
