// Renews DHT entries before they expire, for as long as the client is open. All times are in
// milliseconds since 1970, according to the edge's clock.

import { type Alarm, type EdgeClock, nowMs, setAlarm } from '../host/index.ts'

/**
 * Delay before a failed renewal is retried. Renewals start with a quarter of the lifetime left,
 * which normally allows many retries.
 */
const RETRY_MS = 60_000

interface Renewal {
  atMs: number
  /** Resolves to the time of the next renewal, or to undefined if no further renewal is needed. */
  readonly publish: () => Promise<number | undefined>
}

export class Republisher {
  readonly #renewals = new Map<string, Renewal>()
  #alarm: Alarm | undefined
  #isClosed = false
  readonly #clock: EdgeClock
  readonly #onFailure: (error: unknown) => void

  constructor(clock: EdgeClock, onFailure: (error: unknown) => void) {
    this.#onFailure = onFailure
    this.#clock = clock

    // The clock is resynchronized after the device wakes from sleep, and renewals may be overdue by
    // then.
    clock.onSet(() => this.#resetAlarm())
  }

  /** Schedules a renewal, replacing any earlier one with the same name. */
  set(name: string, atMs: number, publish: () => Promise<number | undefined>): void {
    if (this.#isClosed) {
      return
    }

    this.#renewals.set(name, { atMs, publish })
    this.#resetAlarm()
  }

  /** Like `set`, but never postpones a renewal, or the retry of one that is running. */
  setNoLaterThan(name: string, atMs: number, publish: () => Promise<number | undefined>): void {
    const scheduledAtMs = this.#renewals.get(name)?.atMs ?? atMs
    this.set(name, Math.min(scheduledAtMs, atMs), publish)
  }

  close(): void {
    this.#isClosed = true
    this.#renewals.clear()
    this.#resetAlarm()
  }

  #resetAlarm(): void {
    this.#alarm?.cancel()

    const atMs = Math.min(...[...this.#renewals.values()].map((renewal) => renewal.atMs))
    const delayMs = atMs - this.#clock.dateMs()
    const hasRenewals = Number.isFinite(delayMs) // The minimum of an empty list is Infinity.
    this.#alarm = hasRenewals ? setAlarm(nowMs() + delayMs, () => void this.#renewDue()) : undefined
  }

  async #renewDue(): Promise<void> {
    for (const [name, renewal] of this.#renewals) {
      if (renewal.atMs > this.#clock.dateMs()) {
        continue
      }

      // Schedule the retry first. It stands if the renewal fails, and stops an alarm that fires
      // meanwhile from starting the same renewal again.
      renewal.atMs = this.#clock.dateMs() + RETRY_MS

      const nextMs = await renewal.publish().catch((error) => {
        this.#onFailure(error)
        return renewal.atMs
      })

      // The entry may have been replaced while it was being published.
      if (this.#renewals.get(name) !== renewal) {
        continue
      }

      if (nextMs === undefined) {
        this.#renewals.delete(name)
      } else {
        renewal.atMs = nextMs
      }
    }

    if (!this.#isClosed) {
      this.#resetAlarm()
    }
  }
}

/**
 * Returns when to renew an entry, which is just after three quarters of its lifetime have passed.
 * The edge does not store a renewal that arrives earlier than that.
 */
export function renewAtMs(fromMs: number, untilMs: number): number {
  return untilMs - (untilMs - fromMs) / 4 + 1_000
}
