// Shares answers between the requests of an isolate, so that many watchers cost as much as one.
// Keeps values, not promises, because a promise of one request may never resolve for another.

interface Entry<T> {
  value: T | undefined
  atMs: number
  /** A request for a newer value is in progress. */
  askedAtMs: number
}

export class Shared<T> {
  readonly #most: number
  readonly #timeoutMs: number
  /** The least recently used first. */
  readonly #entries = new Map<string, Entry<T>>()

  /** `timeoutMs`: a request in progress counts as failed after this time. */
  constructor(most: number, timeoutMs: number) {
    this.#most = most
    this.#timeoutMs = timeoutMs
  }

  /**
   * Returns a value that is at most `freshMs` old, or an older one while a request is in progress.
   * `ask` gets the last value.
   */
  async get(key: string, freshMs: number, ask: (known: T | undefined) => Promise<T>): Promise<T> {
    const nowMs = Date.now()
    const entry = this.#entry(key)
    const { value } = entry
    if (value !== undefined && (nowMs - entry.atMs < freshMs || nowMs - entry.askedAtMs < this.#timeoutMs))
      return value
    entry.askedAtMs = nowMs
    try {
      const asked = await ask(value)
      entry.value = asked
      entry.atMs = nowMs
      return asked
    } finally {
      if (entry.askedAtMs === nowMs) entry.askedAtMs = Number.NEGATIVE_INFINITY
    }
  }

  #entry(key: string): Entry<T> {
    const never = Number.NEGATIVE_INFINITY
    const entry = this.#entries.get(key) ?? { value: undefined, atMs: never, askedAtMs: never }
    this.#entries.delete(key)
    this.#entries.set(key, entry)
    for (const oldest of this.#entries.keys())
      if (this.#entries.size > this.#most) this.#entries.delete(oldest)
    return entry
  }
}
