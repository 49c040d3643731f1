// Decides which requests an overloaded isolate refuses, and remembers why for the health check.
// Either too many requests arrive, too many are being handled at once, or too many are slow to send
// their bodies. The Worker keeps one `LoadShedder` for each isolate.

import { PRIORITIES, type Priority } from '../../base/containers/priority-queue.ts'
import { KIB } from '../../base/units.ts'
import { BucketTable } from './bucket-table.ts'
import { RATE_BUCKETS_MAX } from './limits.ts'

// ---- too many arrivals --------------------------------------------------------------------------

// Refused requests count towards a flood too, because they also cost CPU time. A flood usually
// comes from fewer IP addresses than real traffic does, so while it lasts each address is limited
// to the requests that loading a page takes.

/** An isolate counts as flooded for this long after the request rate last exceeded the limit. */
export const FLOOD_HOLD_MS = 5_000
/**
 * The burst size for one IP address during a flood. Loading a page takes about four requests,
 * so this allows five page loads at once.
 */
export const FLOOD_ADDRESS_BURST = 20
/**
 * The burst size during a flood for a peer that has been admitted before. Such a peer only needs to
 * reconnect and make a few writes.
 */
export const FLOOD_PEER_BURST = 10
const ADDRESS_RATE = { perSecond: 1, burst: FLOOD_ADDRESS_BURST }
const PEER_RATE = { perSecond: 1, burst: FLOOD_PEER_BURST }

class FloodLimiter {
  readonly #addresses = new BucketTable(RATE_BUCKETS_MAX)
  readonly #peers = new BucketTable(RATE_BUCKETS_MAX)
  /** The current second, and the number of requests that have arrived in it. */
  #currentSecond = 0
  #arrivals = 0
  #floodedUntilMs = 0

  /**
   * Counts an arriving request, and returns true during a flood. A limit of 0 disables the check.
   */
  countAndCheckFlood(perSecondMax: number, nowMs: number): boolean {
    const currentSecond = Math.floor(nowMs / 1_000)
    if (currentSecond !== this.#currentSecond) {
      this.#currentSecond = currentSecond
      this.#arrivals = 0
    }

    this.#arrivals++
    if (this.#arrivals > perSecondMax) {
      this.#floodedUntilMs = nowMs + FLOOD_HOLD_MS
    }

    return perSecondMax > 0 && nowMs < this.#floodedUntilMs
  }

  /** Admits a request during a flood and returns 0, or returns how long its address must wait. */
  admitAddressOrWaitMs(address: string, nowMs: number): number {
    return this.#addresses.takeOrWaitMs(address, ADDRESS_RATE, nowMs)
  }

  /**
   * Does the same for a peer that has proved its identity. Such a peer is limited individually,
   * because it may share its IP address with the source of the flood.
   */
  admitPeerOrWaitMs(peer: string, nowMs: number): number {
    return this.#peers.takeOrWaitMs(peer, PEER_RATE, nowMs)
  }
}

// ---- too many requests in flight ----------------------------------------------------------------

// Requests usually pile up because Durable Objects are slow. Requests are then refused in order of
// their priority: first `low` (by default, reads), then `normal` (writes), then `high` (such as
// joins). `critical` requests are never refused.
//
// Each priority is guaranteed a share of the capacity, so that a flood at one priority cannot
// starve the lower ones.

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
const GUARANTEED_SHARE = { critical: 8 / 15, high: 4 / 15, normal: 2 / 15, low: 1 / 15 } as const
/** How long a refused client should wait before it retries. Clients add their own jitter. */
const RETRY_MS = { critical: 500, high: 1_000, normal: 2_000, low: 5_000 } as const

class InFlightLimiter {
  /** The start times of the requests in flight, oldest first. */
  readonly #startTimes: Record<Priority, number[]> = { critical: [], high: [], normal: [], low: [] }

  /**
   * Admits a request and returns 0, or returns how long its client should wait. An admitted request
   * counts as in flight until `leave` is called.
   */
  enterOrWaitMs(
    priority: Priority,
    areObjectsSlow: boolean,
    nowMs: number,
    inFlightMax: number,
  ): number {
    this.#forgetStuckRequests(nowMs)

    const totalInFlight = PRIORITIES.reduce((sum, level) => sum + this.count(level), 0)
    const isCrowded = totalInFlight >= inFlightMax * SHED_THRESHOLD[priority]

    // While Durable Objects are slow, reads and writes are restricted, but joins are not. A burst
    // of joins slows down only the room being joined, and refused peers would just retry.
    const isReadOrWrite = priority === 'low' || priority === 'normal'
    const isUnderPressure = isCrowded || (areObjectsSlow && isReadOrWrite)

    const hasUsedShare = this.count(priority) >= inFlightMax * GUARANTEED_SHARE[priority]
    if (isUnderPressure && hasUsedShare) {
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

  count(priority: Priority): number {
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

// ---- slow bodies --------------------------------------------------------------------------------

// A request whose body is slow to arrive costs its sender almost nothing, but holds a connection
// and the bytes that it has sent so far.
//
// A body that arrives promptly is never counted here, so an attacker cannot block the ordinary
// requests of anyone, not even of those who share its address.

/** A body counts as slow after this long. */
export const PROMPT_BODY_MS = 1_000
/** This is enough for several people behind one address who upload attachments on a slow link. */
export const SLOW_BODIES_PER_ADDRESS_MAX = 32
/** The limit for one isolate. */
export const SLOW_BODIES_MAX = 256
/**
 * Once half of `SLOW_BODIES_MAX` is in use, an address may have only this many slow bodies, so that
 * a few addresses cannot take the rest.
 */
const CROWDED_PER_ADDRESS_MAX = 2

const DEADLINE_MS = { min: 10_000, max: 300_000 }
/** The slowest upload that meets its deadline. */
const BYTES_PER_SECOND_MIN = 2 * KIB

/** Returns how long a slow body of this length may take. */
export function bodyDeadlineMs(bytes: number): number {
  const transferMs = Math.ceil((1_000 * bytes) / BYTES_PER_SECOND_MIN)
  return Math.min(DEADLINE_MS.max, DEADLINE_MS.min + transferMs)
}

export interface SlowBody {
  readonly address: string
  readonly untilMs: number
}

export class SlowBodies {
  readonly #bodies = new Set<SlowBody>()

  /** Counts the body until it is removed or its deadline passes. Returns false if it is refused. */
  add(body: SlowBody, nowMs: number): boolean {
    let sameAddressCount = 0
    for (const other of this.#bodies) {
      // The runtime may cancel a request before it calls `remove`, so we also drop expired entries
      // here.
      if (other.untilMs <= nowMs) {
        this.#bodies.delete(other)
      } else if (other.address === body.address) {
        sameAddressCount++
      }
    }

    const { size } = this.#bodies
    const isHalfFull = size >= SLOW_BODIES_MAX / 2
    const addressMax = isHalfFull ? CROWDED_PER_ADDRESS_MAX : SLOW_BODIES_PER_ADDRESS_MAX
    if (size >= SLOW_BODIES_MAX || sameAddressCount >= addressMax) {
      return false
    }

    this.#bodies.add(body)
    return true
  }

  remove(body: SlowBody): void {
    this.#bodies.delete(body)
  }
}

// ---- the shedder --------------------------------------------------------------------------------

/**
 * The reasons for refusing a request, most serious first. `slow-bodies` means too many slow
 * uploads, which the middleware detects by itself.
 */
const CAUSES = ['in-flight', 'flood', 'slow-bodies'] as const
export type ShedCause = (typeof CAUSES)[number]
/** The health check reports a refusal for this long. */
const REPORT_PERIOD_MS = 10_000

export class LoadShedder {
  readonly flood = new FloodLimiter()
  readonly inFlight = new InFlightLimiter()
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
}
