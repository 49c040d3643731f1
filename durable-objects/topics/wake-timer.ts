// Keeps one timer set for the time at which a topic's relay machine next wants to be woken.

export class WakeTimer {
  readonly #onWake: () => void
  #timer: { readonly atMs: number; readonly id: ReturnType<typeof setTimeout> } | undefined

  constructor(onWake: () => void) {
    this.#onWake = onWake
  }

  /** Moves the timer to this time, or cancels it if the time is undefined. */
  set(atMs: number | undefined, nowMs: number): void {
    if (atMs === this.#timer?.atMs) {
      return
    }

    if (this.#timer !== undefined) {
      clearTimeout(this.#timer.id)
      this.#timer = undefined
    }

    if (atMs === undefined) {
      return
    }

    const wake = () => {
      this.#timer = undefined
      this.#onWake()
    }
    this.#timer = { atMs, id: setTimeout(wake, Math.ceil(atMs - nowMs)) }
  }
}
