// An expected failure of a command. It is printed as a message and a hint, without a stack trace.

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
