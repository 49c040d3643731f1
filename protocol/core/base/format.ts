// Formats numbers and durations for the dashboard, the doctor, the command line and errors.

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

export function count(value: number): string {
  return number.format(value)
}

export function plural(value: number, noun: string): string {
  return `${count(value)} ${noun}${value === 1 ? '' : 's'}`
}
