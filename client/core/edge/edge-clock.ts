// A clock that is synchronized with the edge, so that peers agree on the time even if their devices
// do not. Signed records are timestamped and checked for expiry with this clock.
//
// The clock starts at the device's date and runs on monotonic time. It is synchronized with the
// edge when a feature first calls `ready`. It is synchronized again whenever the device has slept
// or its date was changed. While it waits for the edge's response, the clock keeps running as
// before. If that request fails, the clock uses the device's date plus the last known correction.
// That is right after a sleep, but wrong after a change of the date, so we keep asking the edge.
//
// An edge that lies about the time could pass off expired records as valid. The client therefore
// only queries edges that the application configured, and corrections are limited to
// CORRECTION_MAX_MS.

import { backoffMs } from '../../../protocol/core/base/backoff.ts'
import { isTemporaryError, type WaypostError } from '../../../protocol/core/base/errors.ts'
import { withDeadline } from '../../../protocol/core/base/promises.ts'
import { HOUR_MS } from '../../../protocol/core/base/units.ts'
import { type Alarm, nowMs, setAlarm, wallClockMs, watchClock } from '../base/clock.ts'
import type { Edge } from './edge.ts'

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
/** A failed request for the edge's time is repeated with backoff, between these bounds. */
const RETRY_BASE_MS = 1_000
const RETRY_MAX_MS = 30_000

/** The clock asks the edge in use if the application has configured it, and else the first one. */
interface ClockEdges {
  readonly configured: readonly Edge[]
  readonly current: Edge
}

export class EdgeClock {
  readonly #edges: ClockEdges
  readonly #closed: AbortSignal
  readonly #handlers = new Set<() => void>()
  /** The date at which monotonic time was zero, including the correction. */
  #originDateMs = wallClockMs() - nowMs()
  /**
   * The origin that the edge confirmed last. Monotonic time can stand still but never runs ahead,
   * so the true origin is never earlier than this one.
   */
  #confirmedOriginDateMs = Number.NEGATIVE_INFINITY
  /** How far the edge's clock was ahead of the device's clock at the last synchronization. */
  #skewMs = 0
  /** The wait for the first synchronization. Undefined until a feature has called `ready`. */
  #ready: Promise<void> | undefined
  #synchronizing: Promise<void> | undefined
  #retryAlarm: Alarm | undefined
  #failedRequests = 0

  constructor(edges: ClockEdges, closed: AbortSignal) {
    this.#edges = edges
    this.#closed = closed

    // This callback runs when the device has slept, or its date has been changed.
    const stopWatching = watchClock(() => {
      // The edge is contacted only once a feature has asked for its time.
      if (this.#ready === undefined) {
        this.#setClock()
      } else {
        void this.synchronize()
      }
    })

    const stop = () => {
      stopWatching()
      this.#retryAlarm?.cancel()
    }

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

  /** Requests the edge's time, and sets the clock. Resolves even if the edge does not respond. */
  synchronize(): Promise<void> {
    this.#synchronizing ??= this.#measureSkew().then(() => {
      this.#synchronizing = undefined
      this.#setClock()
    })

    return this.#synchronizing
  }

  /** Resolves to true if the edge has stated its time. A temporary failure is retried later. */
  async #measureSkew(): Promise<boolean> {
    this.#retryAlarm?.cancel()

    let edgeDateMs: number | undefined
    try {
      edgeDateMs = await this.#requestDate()
    } catch (error) {
      // The edge's `infoError` records the error, and the last known correction still applies.
      if (isTemporaryError(error)) {
        this.#scheduleRetry((error as WaypostError).retryAfterMs)
      }
    }

    if (edgeDateMs === undefined) {
      return false
    }

    this.#failedRequests = 0
    this.#skewMs = edgeDateMs - wallClockMs()
    this.#confirmedOriginDateMs =
      this.problem === undefined ? this.#deviceOriginDateMs : Number.NEGATIVE_INFINITY
    return true
  }

  async #requestDate(): Promise<number | undefined> {
    const { configured, current } = this.#edges
    const edge = configured.includes(current) ? current : configured[0]

    // The edge states its time in its `info`. If that is cached already, its time is old, so we
    // refresh it. Otherwise we share the client's first request for it.
    const info = edge?.info ? await edge.refreshInfo() : await edge?.fetchInfo()
    return info?.dateMs
  }

  #scheduleRetry(retryAfterMs = 0): void {
    if (this.#closed.aborted) {
      return
    }

    const delayMs = backoffMs(this.#failedRequests, RETRY_BASE_MS, RETRY_MAX_MS, Math.random)
    this.#failedRequests += 1

    this.#retryAlarm?.cancel()
    this.#retryAlarm = setAlarm(nowMs() + Math.max(delayMs, retryAfterMs), async () => {
      if (await this.#measureSkew()) {
        this.#setClock()
      }
    })
  }

  /**
   * What to add to the device's date. This is the skew, or 0 if the skew is too small to measure
   * or so large that it is reported as a `problem`.
   */
  get #correctionMs(): number {
    const isCorrected = Math.abs(this.#skewMs) > CORRECTION_MIN_MS && this.problem === undefined
    return isCorrected ? this.#skewMs : 0
  }

  /** The date at which monotonic time was zero, going by the device's date and the correction. */
  get #deviceOriginDateMs(): number {
    return wallClockMs() - nowMs() + this.#correctionMs
  }

  #setClock(): void {
    this.#originDateMs = Math.max(this.#deviceOriginDateMs, this.#confirmedOriginDateMs)
    for (const handler of this.#handlers) {
      handler()
    }
  }
}
