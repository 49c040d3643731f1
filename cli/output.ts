// What the commands print to the terminal.

const CLEAR_LINE = '\r\x1b[K'

/** Prints a line. In a terminal, it replaces any progress line. */
export function say(line: string): void {
  const prefix = process.stdout.isTTY ? CLEAR_LINE : ''
  process.stdout.write(`${prefix}${line}\n`)
}

/** Shows a line that the next output overwrites. Does nothing unless stdout is a terminal. */
export function showProgress(line: string): void {
  if (process.stdout.isTTY) {
    process.stdout.write(`${CLEAR_LINE}${line}`)
  }
}
