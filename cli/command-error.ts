// An expected failure of a command. It is printed as a message and a hint, without a stack trace.

export class CommandError extends Error {
  readonly hint: string

  constructor(message: string, hint = '') {
    super(message)
    this.name = 'CommandError'
    this.hint = hint
  }
}
