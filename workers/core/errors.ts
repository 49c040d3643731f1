// The errors that any code in the Worker may throw to refuse its request. error-responses.ts turns
// them into responses.

/** Thrown when the edge cannot work until its operator changes the configuration. */
export class Misconfigured extends Error {
  override readonly name = 'Misconfigured'
}

/** Thrown when a Durable Object times out, or when its circuit breaker is open. */
export class Unavailable extends Error {
  override readonly name = 'Unavailable'
  readonly retryAfterMs: number

  constructor(message: string, retryAfterMs: number) {
    super(message)
    this.retryAfterMs = retryAfterMs
  }
}
