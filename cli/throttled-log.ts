// A log for events that strangers can cause as often as they like.

const QUIET_MS = 60_000

export class ThrottledLog {
  /** How often each recently logged message has been held back since. */
  readonly #repeats = new Map<string, number>()

  /**
   * Logs the message at once, and then its number of repeats once a minute. Anything that varies
   * belongs in `error`.
   */
  warn(message: string, error?: unknown): void {
    const repeats = this.#repeats.get(message)
    if (repeats === undefined) {
      this.#write(message, { error: error === undefined ? undefined : String(error) })
    } else {
      this.#repeats.set(message, repeats + 1)
    }
  }

  #write(message: string, details: object): void {
    console.warn(JSON.stringify({ level: 'warn', message, ...details }))
    this.#repeats.set(message, 0)

    const endQuietTime = () => {
      const repeats = this.#repeats.get(message)
      this.#repeats.delete(message)

      if (repeats) {
        this.#write(message, { repeats })
      }
    }

    setTimeout(endQuietTime, QUIET_MS).unref()
  }
}
