// Publishes entries again before they expire, while the client is open.

import { type Alarm, setWallAlarm, wallClockMs } from '../core/machine-runner.ts'

/** Time until a failed attempt is repeated. A quarter of the entry's lifetime is left then. */
const RETRY_MS = 60_000

interface Entry {
  atMs: number
  /** Resolves to the time of the next renewal, or to undefined after the last. */
  readonly publish: () => Promise<number | undefined>
}

export class Republisher {
  readonly #all = new Map<string, Entry>()
  #alarm: Alarm | undefined
  #closed = false

  set(name: string, atMs: number, publish: () => Promise<number | undefined>): void {
    this.#all.set(name, { atMs, publish })
    this.#rearm()
  }

  delete(name: string): void {
    this.#all.delete(name)
    this.#rearm()
  }

  close(): void {
    this.#closed = true
    this.#all.clear()
    this.#rearm()
  }

  #rearm(): void {
    this.#alarm?.cancel()
    const atMs = Math.min(...[...this.#all.values()].map((renewal) => renewal.atMs))
    this.#alarm = Number.isFinite(atMs) ? setWallAlarm(atMs, () => void this.#ring()) : undefined
  }

  async #ring(): Promise<void> {
    for (const [name, renewal] of this.#all) {
      if (renewal.atMs > wallClockMs()) continue
      renewal.atMs = wallClockMs() + RETRY_MS
      const nextMs = await renewal.publish().catch(() => renewal.atMs)
      if (this.#all.get(name) !== renewal) continue
      if (nextMs === undefined) this.#all.delete(name)
      else renewal.atMs = nextMs
    }
    if (!this.#closed) this.#rearm()
  }
}

/** Returns when three quarters of the lifetime are over. The edge ignores earlier renewals. */
export function renewAtMs(fromMs: number, untilMs: number): number {
  return untilMs - (untilMs - fromMs) / 4 + 1_000
}
