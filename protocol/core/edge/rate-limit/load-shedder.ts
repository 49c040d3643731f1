// Decides which requests an overloaded isolate refuses. An isolate can be overloaded in two ways:
//
// 1. Too many requests arrive. Refused requests count too, because they also cost CPU time. A flood
//    usually comes from fewer IP addresses than real traffic does, so during the overload each
//    address is limited to the few requests that loading a page requires.
// 2. Too many requests are in flight, usually because Durable Objects are slow. Low-priority
//    requests are then refused first, and critical requests are never refused. Each priority is
//    guaranteed a share of the capacity, so a flood at one priority cannot starve the lower
//    priorities.
//
// workers/core/middleware/load-shedding.ts keeps one `LoadShedder` for each isolate. `countArrival`
// and the `…WaitMs` methods handle the first case, and `enter` and `leave` the second. A *pass* is
// the credential that the edge issues to a peer that has proved its identity.

import { costOf, PRIORITIES, type Priority } from '../../base/priority-queue.ts'
import { BucketTable } from './bucket-table.ts'
import { RATE_BUCKETS_MAX } from './limits.ts'

/** An isolate counts as overloaded for this long after the request rate last exceeded the limit. */
export const OVERLOAD_HOLD_MS = 5_000
/**
 * The burst size for one IP address during an overload. Loading a page takes about four requests,
 * so this allows five page loads at once.
 */
export const OVERLOAD_ADDRESS_BURST = 20
/**
 * The burst size during an overload for a peer that already has a pass. Such a peer only needs to
 * reconnect and make a few writes.
 */
export const OVERLOAD_PEER_BURST = 10
const ADDRESS_RATE = { perSecond: 1, burst: OVERLOAD_ADDRESS_BURST }
const PEER_RATE = { perSecond: 1, burst: OVERLOAD_PEER_BURST }

/**
 * The default limit on requests in flight. If each of them had a 64 KiB body, they would fill half
 * of an isolate's 128 MB of memory.
 */
export const IN_FLIGHT_MAX = 1_024
/**
 * A request stops counting as in flight after this long. By then, either its client has
 * disconnected or an object has failed to respond.
 */
export const IN_FLIGHT_MS_MAX = 60_000
/**
 * Once the requests in flight reach this fraction of the limit, a request of this priority is
 * admitted only if the priority has not used up its guaranteed share.
 */
const SHED_THRESHOLD = {
  critical: Number.POSITIVE_INFINITY,
  high: 1,
  normal: 0.75,
  low: 0.5,
} as const
/** How long a refused client should wait before it retries. Clients add their own jitter. */
const RETRY_MS = { critical: 500, high: 1_000, normal: 2_000, low: 5_000 } as const

/**
 * A priority's weight is the inverse of its cost in the priority queue. The priorities therefore
 * share the capacity in the ratio 8 : 4 : 2 : 1.
 */
const TOTAL_WEIGHT = PRIORITIES.reduce((sum, priority) => sum + 1 / costOf(priority), 0)
const guaranteedShare = (priority: Priority) => 1 / costOf(priority) / TOTAL_WEIGHT

/**
 * The reasons for refusing a request, most serious first. `slow-bodies` means too many slow
 * uploads, which the middleware detects by itself.
 */
const CAUSES = ['in-flight', 'flood', 'slow-bodies'] as const
export type ShedCause = (typeof CAUSES)[number]
/** The health check reports a refusal for this long. */
const REPORT_PERIOD_MS = 10_000

/**
 * The admission methods return 0 if the request is admitted, or else the number of milliseconds
 * that the client should wait.
 */
export class LoadShedder {
  readonly #addresses = new BucketTable(RATE_BUCKETS_MAX)
  readonly #peers = new BucketTable(RATE_BUCKETS_MAX)
  /** The current second, and the number of requests that have arrived in it. */
  #currentSecond = 0
  #arrivals = 0
  #floodedUntilMs = 0
  /** The start times of the requests in flight, oldest first. */
  readonly #startTimes: Record<Priority, number[]> = { critical: [], high: [], normal: [], low: [] }
  /** When a request was last refused for each reason. */
  readonly #shedAtMs = new Map<ShedCause, number>()

  /** Records that a request was refused, so that the health check can report it. */
  noteShed(cause: ShedCause, nowMs: number): void {
    this.#shedAtMs.set(cause, nowMs)
  }

  /** Returns the most serious reason for which a request was refused recently. */
  findRecentCause(nowMs: number): ShedCause | undefined {
    return CAUSES.find((cause) => {
      const atMs = this.#shedAtMs.get(cause)
      return atMs !== undefined && nowMs - atMs < REPORT_PERIOD_MS
    })
  }

  /**
   * Counts an arriving request, and returns true while requests arrive too fast. A limit of 0
   * disables the check.
   */
  countArrival(perSecondMax: number, nowMs: number): boolean {
    const currentSecond = Math.floor(nowMs / 1_000)
    if (currentSecond !== this.#currentSecond) {
      this.#currentSecond = currentSecond
      this.#arrivals = 0
    }

    this.#arrivals++
    if (this.#arrivals > perSecondMax) {
      this.#floodedUntilMs = nowMs + OVERLOAD_HOLD_MS
    }

    return perSecondMax > 0 && nowMs < this.#floodedUntilMs
  }

  /** Admits a request without a pass during a flood, within the limit of its IP address. */
  addressWaitMs(address: string, nowMs: number): number {
    return this.#addresses.takeOrWaitMs(address, ADDRESS_RATE, nowMs)
  }

  /**
   * A peer that has a pass is limited individually, because it may share its IP address with the
   * source of the flood.
   */
  peerWaitMs(peer: string, nowMs: number): number {
    return this.#peers.takeOrWaitMs(peer, PEER_RATE, nowMs)
  }

  /**
   * Admits a request and counts it as in flight until `leave` is called.
   *
   * `areObjectsSlow` means that Durable Objects are responding slowly. Reads and writes are then
   * restricted, but joins are not. A burst of joins slows down only the room being joined, and
   * refused peers would just retry.
   */
  enter(priority: Priority, areObjectsSlow: boolean, nowMs: number, inFlightMax: number): number {
    this.#forgetStuckRequests(nowMs)

    const totalInFlight = PRIORITIES.reduce((sum, level) => sum + this.inFlight(level), 0)
    const isCrowded = totalInFlight >= inFlightMax * SHED_THRESHOLD[priority]
    const isSlowedDown = areObjectsSlow && (priority === 'normal' || priority === 'low')
    const hasUsedShare = this.inFlight(priority) >= inFlightMax * guaranteedShare(priority)

    // Even under pressure, a priority is refused only once it has used its guaranteed share.
    if ((isCrowded || isSlowedDown) && hasUsedShare) {
      return RETRY_MS[priority]
    }

    this.#startTimes[priority].push(nowMs)
    return 0
  }

  leave(priority: Priority): void {
    // We do not know which start time belongs to this request. Removing the newest one ensures that
    // requests which never finish eventually expire.
    this.#startTimes[priority].pop()
  }

  inFlight(priority: Priority): number {
    return this.#startTimes[priority].length
  }

  #forgetStuckRequests(nowMs: number): void {
    for (const times of Object.values(this.#startTimes)) {
      while ((times[0] ?? nowMs) < nowMs - IN_FLIGHT_MS_MAX) {
        times.shift()
      }
    }
  }
}
