// Numbers, times and ids as text.

const number = new Intl.NumberFormat('en')

/** Shows few digits, because the clocks of browsers and edges are coarse. */
export function milliseconds(ms: number): string {
  return ms < 0.5 ? '<1' : number.format(Math.round(ms))
}

export function duration(ms: number): string {
  const seconds = Math.max(0, Math.round(ms / 1_000))
  if (seconds < 60) return `${seconds} s`
  const minutes = Math.floor(seconds / 60)
  if (minutes < 60) return `${minutes} min ${seconds % 60} s`
  const hours = Math.floor(minutes / 60)
  return hours < 48 ? `${hours} h ${minutes % 60} min` : `${Math.floor(hours / 24)} days`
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

export function clock(at: Date): string {
  return at.toLocaleTimeString('en-GB')
}

export function dateTime(ms: number): string {
  return new Date(ms).toLocaleString('en-GB', { dateStyle: 'medium', timeStyle: 'short' })
}

/** Shows the end of the id. All ids begin with the same prefix, which names the hash. */
export const shortId = (id: string): string => `…${id.slice(-6)}`
