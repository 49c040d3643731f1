// A failure of the command line, as its reader needs it.

export class CommandError extends Error {
  readonly hint: string

  constructor(message: string, hint = '') {
    super(message)
    this.name = 'CommandError'
    this.hint = hint
  }
}
