// What the commands print to the terminal, including their expected failures.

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

/** An expected failure. It is printed as a message and a hint, without a stack trace. */
export class CommandError extends Error {
  readonly hint: string
  /** The edge's error code, if the edge refused a request. */
  readonly code: string | undefined

  constructor(message: string, hint = '', code?: string) {
    super(message)
    this.name = 'CommandError'
    this.hint = hint
    this.code = code
  }
}

export function helpHint(command: string): string {
  return `\`npx waypost ${command} --help\` lists its arguments and options.`
}
