// Keeps a Durable Object in memory until a given time, by setting a timer that does nothing. A
// pending timer prevents hibernation. That time is billed, so use this sparingly.

export class KeepAwake {
  #untilMs = 0
  #timer: ReturnType<typeof setTimeout> | undefined

  /** Replaces the previous time. A time in the past lets the object hibernate. */
  until(untilMs: number, nowMs: number): void {
    if (untilMs === this.#untilMs) {
      return
    }

    if (this.#timer !== undefined) {
      clearTimeout(this.#timer)
    }

    this.#untilMs = untilMs
    this.#timer = untilMs > nowMs ? setTimeout(() => {}, untilMs - nowMs) : undefined
  }
}
