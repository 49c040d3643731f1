// Private routes count time in *ticks* of a few seconds, and all peers must agree on when a tick
// begins. They therefore use the edge's clock. This class estimates that clock from the responses
// that directory.ts polls, and runs periodic work.

import { type FeatureHost, nowMs, setAlarm } from '../core/index.ts'
import type { Time } from '../core/internals.ts'

export class EdgeClock {
  readonly tickMs: number
  readonly #host: FeatureHost
  readonly #closed: AbortSignal
  /** How far the edge's clock is ahead of ours. */
  #aheadMs = 0

  /** The edge's time, in the form that a `MachineRunner` takes. */
  readonly time: Time = {
    nowMs: () => nowMs() + this.#aheadMs,
    setAlarm: (atMs, ring) => ({ atMs, cancel: setAlarm(atMs - this.#aheadMs, ring).cancel }),
  }

  constructor(host: FeatureHost, closed: AbortSignal, tickMs: number) {
    this.tickMs = tickMs
    this.#host = host
    this.#closed = closed
  }

  get tick(): number {
    return Math.floor(this.time.nowMs() / this.tickMs)
  }

  /**
   * Called when a response arrives. The edge read `edgeTimeMs` at some point between our request
   * and now, which bounds the offset between the clocks. We move our estimate within those bounds.
   */
  synchronize(edgeTimeMs: number, requestedAtMs: number): void {
    const aheadMinMs = edgeTimeMs - nowMs()
    const aheadMaxMs = edgeTimeMs - requestedAtMs

    this.#aheadMs = Math.min(Math.max(this.#aheadMs, aheadMinMs), aheadMaxMs)
  }

  /**
   * Runs `work` after `afterTicks`, and then every `ticks` until the routes close. A failure is
   * reported, and does not stop later runs.
   */
  every(ticks: number, work: () => Promise<unknown> | undefined, { afterTicks = 0 } = {}): void {
    let isBusy = false
    const run = async () => {
      // Count from the time at which this run was due, so that delays do not add up. If we are a
      // whole period late, count from now.
      const periodMs = ticks * this.tickMs
      const plannedMs = alarm.atMs + periodMs
      alarm = setAlarm(plannedMs > nowMs() ? plannedMs : nowMs() + periodMs, run)

      if (isBusy) {
        return
      }

      isBusy = true
      await work()?.catch(this.#host.report.failure('periodic work'))
      isBusy = false
    }

    if (this.#closed.aborted) {
      return
    }

    let alarm = setAlarm(nowMs() + afterTicks * this.tickMs, run)
    this.#closed.addEventListener('abort', () => alarm.cancel())
  }
}
