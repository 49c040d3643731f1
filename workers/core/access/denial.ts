// The result of an access check that did not grant access.

export class Denial {
  /** Why access was denied, in words that the client is shown. */
  readonly reason: string

  constructor(reason: string) {
    this.reason = reason
  }
}
