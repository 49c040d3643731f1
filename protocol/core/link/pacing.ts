// Decides how much a carrier gets at a time. Nothing can overtake what it has, so the rest waits
// with us, where priorities apply.

import { type Departure, Flow, MEMORY_MS, QUEUED_ROUND_TRIP } from '../base/flow.ts'
import type { PathName } from '../base/traffic.ts'
import { KIB, NEVER } from '../base/units.ts'
import { BUSY_BYTES, FRAGMENT_BYTES_MAX } from './limits.ts'

/** The queue that messages may build. A shorter one would run empty whenever a page is busy. */
const QUEUE_MS = 100

/**
 * A flow that keeps a shorter queue than other traffic loses its share of the path. So we allow this
 * one where a short one gains nothing: on a link without priorities, and on a *crowded* path, whose
 * queue stays long although we hold back.
 */
const LONG_QUEUE_MS = 400
/** After this time, we hold back again to see whether a path is still crowded. */
const CROWDED_MS = 10_000

/** What a link without priorities may always have in flight. Its first urgent message waits for it. */
const UNPRIORITIZED_BYTES_MIN = 128 * KIB

/**
 * The size of fragments on a slow path. A room's socket joins frames into messages of 64 KiB, so
 * two smaller ones would arrive together, and leave the path idle until their acknowledgement.
 */
const FRAGMENT_BYTES_MIN = { direct: BUSY_BYTES, relay: 48 * KIB }

/** One fragment can be on its way while we wait for the acknowledgement of another. */
const FRAGMENTS_IN_FLIGHT_MIN = 2
/** Fragments grow once this many are in flight, because large ones are cheaper. */
const FRAGMENTS_IN_FLIGHT = 4

/** Until a path is full, we allow this many times as much, to outrun the carrier's slow start. */
const STARTUP_GAIN = 2
/** A rate is still growing if it has risen by this factor within a round trip. */
const GROWTH_MIN = 1.25
const NO_GROWTH = { bytesPerMs: 0, atMs: 0 }

/**
 * Unlike a stream, messages come in bursts that are too short to find the rate anew. So it outlasts
 * a pause, and falls only when the path has been full.
 */
export class MessageFlow extends Flow {
  /** True once the application has used priorities on any lane of the link. */
  hasPriorities = false

  #shortestRoundTripMs = NEVER
  #gain = STARTUP_GAIN
  #lastGrowth = NO_GROWTH
  #busyAtMs = -NEVER
  /** Since when everything has met twice the queue that we aim for. */
  #delayedSinceMs = NEVER
  #crowdedUntilMs = -NEVER
  /** The bytes up to this count took an earlier carrier, and say nothing about the current one. */
  #outdatedBytes = 0

  /** Returns the largest size of the next fragment, or 0 if that has to wait. */
  nextFragmentBytes(via: PathName, isOvertaking: boolean, nowMs: number): number {
    const floorBytes = this.hasPriorities
      ? FRAGMENTS_IN_FLIGHT_MIN * FRAGMENT_BYTES_MIN[via]
      : UNPRIORITIZED_BYTES_MIN

    if (this.bytesInFlight >= this.#gain * Math.max(floorBytes, this.#allowedBytes(nowMs))) {
      // If it waited for room, it would share its packet with what it has overtaken.
      return isOvertaking ? BUSY_BYTES : 0
    }

    return this.fragmentBytes(via, nowMs)
  }

  /** Returns how much may travel as one piece, which is more on a faster path. */
  fragmentBytes(via: PathName, nowMs: number): number {
    const bytes = Math.floor(this.#allowedBytes(nowMs) / FRAGMENTS_IN_FLIGHT)
    return Math.min(Math.max(FRAGMENT_BYTES_MIN[via], bytes), FRAGMENT_BYTES_MAX)
  }

  #allowedBytes(nowMs: number): number {
    const queueMs = this.hasPriorities && nowMs >= this.#crowdedUntilMs ? QUEUE_MS : LONG_QUEUE_MS
    return this.pacedBytes(this.#shortestRoundTripMs, queueMs)
  }

  /** Call this when the carrier may be another one. */
  restart(): void {
    this.highestRate = undefined
    this.#shortestRoundTripMs = NEVER
    this.#gain = STARTUP_GAIN
    this.#lastGrowth = NO_GROWTH
    this.#delayedSinceMs = NEVER
    this.#crowdedUntilMs = -NEVER
    this.#outdatedBytes = this.deliveredBytes + this.bytesInFlight
  }

  /**
   * Between bursts we go by the link's average round trip, because the path may have become longer.
   * A burst's own first one would not do, since it can include the bursts to a whole room.
   */
  expectRoundTrip(roundTripMs: number, nowMs: number): void {
    const isPausing = this.bytesInFlight === 0 && nowMs - this.#busyAtMs > MEMORY_MS

    if (roundTripMs > 0 && (isPausing || this.#shortestRoundTripMs === NEVER)) {
      this.#shortestRoundTripMs = roundTripMs
    }
  }

  /** Call this in the order of each sequence's departures. */
  onArrived(departure: Departure, nowMs: number): void {
    const { roundTripMs, flightBytes } = this.arrive(departure, nowMs)
    if (this.deliveredBytes <= this.#outdatedBytes) {
      return
    }

    const bytesPerMs = flightBytes / roundTripMs
    if (bytesPerMs > GROWTH_MIN * this.#lastGrowth.bytesPerMs) {
      this.#lastGrowth = { bytesPerMs, atMs: nowMs }
    }

    const isBusy = flightBytes >= BUSY_BYTES
    if (isBusy) {
      this.#busyAtMs = nowMs
    }

    // A carrier in its slow start has a queue too, although its path is not full.
    const queuedMs = isBusy ? roundTripMs - this.#shortestRoundTripMs : 0
    const isGrowing = departure.atMs <= this.#lastGrowth.atMs
    const isFull = queuedMs > (isGrowing ? LONG_QUEUE_MS : QUEUE_MS)

    if (isFull) {
      this.#gain = 1
    } else if (isBusy && roundTripMs <= QUEUED_ROUND_TRIP * this.#shortestRoundTripMs) {
      this.#gain = STARTUP_GAIN
    }

    // A path is crowded if a delay lasts although we have had the time to adapt to it.
    const hasHeldBack = this.hasPriorities && departure.atMs >= this.#crowdedUntilMs
    if (!hasHeldBack || !isFull || queuedMs <= 2 * QUEUE_MS) {
      this.#delayedSinceMs = NEVER
    } else if (departure.atMs > this.#delayedSinceMs + MEMORY_MS) {
      this.#crowdedUntilMs = nowMs + CROWDED_MS
    } else {
      this.#delayedSinceMs = Math.min(this.#delayedSinceMs, nowMs)
    }

    this.#shortestRoundTripMs = Math.min(this.#shortestRoundTripMs, roundTripMs)
    this.recordRate(bytesPerMs, nowMs, isFull)
  }
}
