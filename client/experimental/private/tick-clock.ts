// Private routes count time in *ticks* of a few seconds, and all peers must agree on when a tick
// begins. They therefore use the edge's clock. This class estimates that clock from the responses
// that directory.ts receives, and runs periodic work.

import {
  type FeatureHost,
  nowMs as localNowMs,
  setAlarm as setLocalAlarm,
  type Time,
} from '../../host/index.ts'

export class TickClock {
  readonly tickMs: number
  readonly #host: FeatureHost
  readonly #closed: AbortSignal
  /** How far the edge's clock is ahead of ours. */
  #aheadMs = 0

  /** The edge's time, in the form that a `MachineRunner` takes. */
  readonly time: Time = {
    nowMs: () => localNowMs() + this.#aheadMs,
    setAlarm: (atMs, ring) => {
      const { cancel } = setLocalAlarm(atMs - this.#aheadMs, ring)
      return { atMs, cancel }
    },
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
  synchronize(edgeTimeMs: number, localRequestedAtMs: number): void {
    const aheadMinMs = edgeTimeMs - localNowMs()
    const aheadMaxMs = edgeTimeMs - localRequestedAtMs

    this.#aheadMs = Math.min(Math.max(this.#aheadMs, aheadMinMs), aheadMaxMs)
  }

  /**
   * Runs `work` after `afterTicks`, and then every `periodTicks` until the routes close. The runs
   * are not aligned to the beginning of a tick. One is skipped if the previous one has not
   * finished. A failure is reported, and does not stop later runs.
   */
  every(periodTicks: number, work: () => unknown, { afterTicks = 0 } = {}): void {
    let isBusy = false

    this.#repeat(afterTicks * this.tickMs, periodTicks * this.tickMs, async () => {
      if (isBusy) {
        return
      }

      isBusy = true
      try {
        await work()
      } catch (error) {
        this.#host.report.failure('periodic work')(error)
      } finally {
        isBusy = false
      }
    })
  }

  #repeat(delayMs: number, periodMs: number, callback: () => void): void {
    if (this.#closed.aborted) {
      return
    }

    let alarm = setLocalAlarm(localNowMs() + delayMs, ring)
    this.#closed.addEventListener('abort', () => alarm.cancel())

    function ring(): void {
      // Count from the time at which this run was due, so that delays do not add up. If we are a
      // whole period late, count from now.
      const plannedMs = alarm.atMs + periodMs
      alarm = setLocalAlarm(plannedMs > localNowMs() ? plannedMs : localNowMs() + periodMs, ring)
      callback()
    }
  }
}
