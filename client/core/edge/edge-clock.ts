// A clock that is synchronized with the edge, so that peers agree on the time even if their devices
// do not. Signed records are timestamped and checked for expiry with this clock.
//
// The clock starts at the device's date and runs on monotonic time. It is synchronized with the
// edge when a feature first calls `ready`. It is synchronized again whenever the device has slept
// or its date was changed. While it waits for the edge's response, the clock keeps running as
// before. If that request fails, the clock uses the device's date plus the last known correction.
//
// An edge that lies about the time could pass off expired records as valid. The client therefore
// only queries edges that the application configured, and corrections are limited to
// CORRECTION_MAX_MS.

import { withDeadline } from '../../../protocol/core/base/promises.ts'
import { HOUR_MS } from '../../../protocol/core/base/units.ts'
import { nowMs, wallClockMs } from '../base/clock.ts'
import { watchClock } from '../base/clock-watch.ts'
import type { Edges } from './edges.ts'

/**
 * Minimum clock skew that we correct. A smaller skew cannot be measured reliably, because the edge
 * states its time in whole seconds and its response takes time to arrive.
 */
const CORRECTION_MIN_MS = 30_000
/**
 * Maximum clock correction. It covers any wrong time zone, and a date that is off by one day. A
 * larger skew is not corrected, but error messages then mention the device's clock.
 */
const CORRECTION_MAX_MS = 48 * HOUR_MS
/** How long the first call waits for the edge's time before it falls back on the device's clock. */
const FIRST_SYNC_TIMEOUT_MS = 1_000

export class EdgeClock {
  readonly #edges: Pick<Edges, 'configured' | 'current'>
  readonly #handlers = new Set<() => void>()
  /** The date at which monotonic time was zero, including the correction. */
  #originDateMs = wallClockMs() - nowMs()
  /** How far the edge's clock was ahead of the device's clock at the last synchronization. */
  #skewMs = 0
  /** The wait for the first synchronization. Undefined until a feature has called `ready`. */
  #ready: Promise<void> | undefined
  #synchronizing: Promise<void> | undefined

  constructor(edges: Pick<Edges, 'configured' | 'current'>, closed: AbortSignal) {
    this.#edges = edges

    // This callback runs when the device has slept, or its date has been changed.
    const stop = watchClock(() => {
      // The edge is contacted only once a feature has asked for its time.
      if (this.#ready === undefined) {
        this.#setClock()
      } else {
        void this.synchronize()
      }
    })

    if (closed.aborted) {
      stop()
    } else {
      closed.addEventListener('abort', stop)
    }
  }

  /**
   * Returns the current date in milliseconds since 1970, or converts a reading of monotonic time to
   * a date.
   */
  readonly dateMs = (atMs = nowMs()): number => atMs + this.#originDateMs

  /**
   * Like `dateMs`, but never too early. Monotonic time may stand still while the device sleeps, so
   * `dateMs` can lag behind until the clock has been set again.
   */
  latestDateMs(): number {
    return Math.max(this.dateMs(), wallClockMs() + this.#correctionMs)
  }

  /** Describes the problem if the device's clock is too far off to be corrected. */
  get problem(): string | undefined {
    if (Math.abs(this.#skewMs) <= CORRECTION_MAX_MS) {
      return undefined
    }

    const hours = Math.round(Math.abs(this.#skewMs) / HOUR_MS)
    const direction = this.#skewMs > 0 ? 'behind' : 'ahead of'
    return `the clock of this device is ${hours} hours ${direction} the edge's`
  }

  /** Calls the handler each time the clock has been set. */
  onSet(handler: () => void): void {
    this.#handlers.add(handler)
  }

  /**
   * Resolves when the clock has been set for the first time, or after `FIRST_SYNC_TIMEOUT_MS` if
   * the edge has not responded.
   */
  ready(): Promise<void> {
    this.#ready ??= withDeadline(this.synchronize(), FIRST_SYNC_TIMEOUT_MS, () => {})
    return this.#ready
  }

  /** Requests the edge's time. Resolves even if the edge does not respond. */
  synchronize(): Promise<void> {
    this.#synchronizing ??= this.#requestTime().then(() => {
      this.#synchronizing = undefined
      this.#setClock()
    })

    return this.#synchronizing
  }

  async #requestTime(): Promise<void> {
    const { configured, current } = this.#edges
    const edge = configured.includes(current) ? current : configured[0]

    // The edge states its time in its `info`. If that is cached already, its time is old, so we
    // refresh it. Otherwise we share the client's first request for it.
    const request = edge?.info ? edge.refreshInfo() : edge?.fetchInfo()

    // If the request fails, `edge.infoError` records the error, and the last known correction still
    // applies.
    const info = await request?.catch(() => undefined)
    if (info?.dateMs !== undefined) {
      this.#skewMs = info.dateMs - wallClockMs()
    }
  }

  /**
   * What to add to the device's date. This is the skew, or 0 if the skew is too small to measure
   * or so large that it is reported as a `problem`.
   */
  get #correctionMs(): number {
    const isCorrected = Math.abs(this.#skewMs) > CORRECTION_MIN_MS && this.problem === undefined
    return isCorrected ? this.#skewMs : 0
  }

  #setClock(): void {
    this.#originDateMs = wallClockMs() - nowMs() + this.#correctionMs
    for (const handler of this.#handlers) {
      handler()
    }
  }
}
