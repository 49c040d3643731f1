// Decides how many bytes the streams of a link may have in flight on each of its connections.
//
// The window is what the path holds, plus a short queue (../base/flow.ts). A longer one would
// delay the link's other messages. If it overflows, Chromium's data channels lose a whole burst and
// then crawl for many seconds.
//
// Each connection has its own rate, so a slow one simply gets fewer messages. They share the
// shortest round trip, because a later one would mistake the queue of the others for distance.

import {
  Flow,
  type Departure as FlowDeparture,
  MEMORY_MS,
  QUEUED_ROUND_TRIP,
} from '../base/flow.ts'
import type { PathName } from '../base/traffic.ts'
import { KIB, NEVER } from '../base/units.ts'
import { MAIN_CONNECTION } from '../link/limits.ts'
import { SHORT_MESSAGE_BYTES, STREAMS_MESSAGE_BYTES_MAX } from './limits.ts'

/** The queue that we allow for. It covers a delayed acknowledgement and a busy page. */
const QUEUE_MS = 60

/** One message can be on its way while we wait for the acknowledgement of another. */
const WINDOW_MESSAGES_MIN = 2
/** Beside other connections, messages are kept so short that this many fit into a window. */
const SHARED_WINDOW_MESSAGES = 3

/**
 * Chromium's socket holds about this much, so a smaller window cannot overflow it while the
 * receiver is busy. Beside other connections, a window goes beyond that only as long as nothing
 * queues up.
 */
export const SAFE_WINDOW_BYTES = 128 * KIB
/** The part of itself by which that ceiling rises or falls in a round trip. */
const CEILING_STEP = 1 / 8

/** What one connection has carried. */
class Meter extends Flow {
  ceilingBytes = SAFE_WINDOW_BYTES
}

export interface Departure extends FlowDeparture {
  readonly meter: Meter
}

/** A connection whose window has room for another message. */
export interface Vacancy {
  readonly connection: number
  readonly messageBytesMax: number
  readonly isHalfFull: boolean
}

export class Pacer {
  /** The path of the latest delivery. */
  path: PathName | undefined
  shortestRoundTripMs = NEVER

  readonly #meters = new Map<number, Meter>()
  #bytesInFlight = 0
  #deliveredAtMs = 0
  /** Messages that were sent earlier than this say nothing about the current path. */
  #pathSinceMs = -NEVER

  /** Prefers the main connection, so that the extra ones fall idle when it can do the work. */
  findVacancy(extraConnections: readonly number[]): Vacancy | undefined {
    for (const connection of [MAIN_CONNECTION, ...extraConnections]) {
      const meter = this.#ensureMeter(connection)
      let pacedBytes = meter.pacedBytes(this.shortestRoundTripMs, QUEUE_MS)
      let messageBytesMax = STREAMS_MESSAGE_BYTES_MAX

      // Four windows of two full messages would overflow the queue of a slow uplink.
      if (extraConnections.length > 0) {
        pacedBytes = Math.min(pacedBytes, meter.ceilingBytes)
        const shareBytes = Math.floor(pacedBytes / SHARED_WINDOW_MESSAGES)
        messageBytesMax = Math.min(messageBytesMax, Math.max(SHORT_MESSAGE_BYTES, shareBytes))
      }

      const windowBytes = Math.max(WINDOW_MESSAGES_MIN * messageBytesMax, pacedBytes)
      const { bytesInFlight } = meter
      if (bytesInFlight < windowBytes) {
        return { connection, messageBytesMax, isHalfFull: bytesInFlight >= windowBytes / 2 }
      }
    }

    return undefined
  }

  #ensureMeter(connection: number): Meter {
    const meter = this.#meters.get(connection) ?? new Meter()
    this.#meters.set(connection, meter)
    return meter
  }

  /** A new connection has taken this number. */
  forget(connection: number): void {
    this.#meters.delete(connection)
  }

  /** Pass the result to `onDelivered` when the message has arrived. */
  onSent(connection: number, bytes: number, nowMs: number): Departure {
    const endsPause = this.#bytesInFlight === 0 && nowMs - this.#deliveredAtMs > MEMORY_MS
    if (endsPause) {
      this.#forgetRates()
      this.shortestRoundTripMs = NEVER
    }

    const meter = this.#ensureMeter(connection)
    this.#bytesInFlight += bytes
    return { meter, ...meter.depart(bytes, nowMs) }
  }

  onDelivered(departure: Departure, path: PathName, nowMs: number): void {
    const { meter, bytes } = departure
    const { roundTripMs, flightBytes } = meter.arrive(departure, nowMs)
    this.#bytesInFlight -= bytes
    this.#deliveredAtMs = nowMs

    if (this.path !== undefined && path !== this.path) {
      this.#pathSinceMs = nowMs
      this.#forgetRates()

      // A direct path is rarely longer than the relay. Measuring it afresh during a transfer would
      // mistake our own queue for distance, which is most harmful there.
      if (path === 'relay') {
        this.shortestRoundTripMs = NEVER
      }
    }

    this.path = path
    if (departure.atMs < this.#pathSinceMs) {
      return
    }

    this.shortestRoundTripMs = Math.min(this.shortestRoundTripMs, roundTripMs)
    meter.recordRate(flightBytes / roundTripMs, nowMs)

    const hasQueued = roundTripMs > QUEUED_ROUND_TRIP * this.shortestRoundTripMs
    const movedBytes = meter.ceilingBytes + (hasQueued ? -bytes : bytes) * CEILING_STEP
    const usedBytes = Math.min(movedBytes, meter.pacedBytes(this.shortestRoundTripMs, QUEUE_MS))
    meter.ceilingBytes = Math.max(SAFE_WINDOW_BYTES, usedBytes)
  }

  #forgetRates(): void {
    for (const meter of this.#meters.values()) {
      meter.highestRate = undefined
    }
  }
}
