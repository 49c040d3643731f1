// The history of a registry: points at a fixed distance, of which the oldest are deleted. Rooms report at different
// times, so the counts of a report are spread over the points of its period.

import { NO_ROUND_TRIPS, type RoundTrips } from './latency-histogram.ts'
import {
  HEALTH_WINDOW_MIN_MS,
  HEALTH_WINDOW_PERIODS,
  HISTORY_POINTS_MAX,
  HISTORY_STEP_MIN_MS,
} from './limits.ts'
import { addTraffic, NO_TRAFFIC, scaleTraffic, type TrafficCounts } from './traffic-counts.ts'

export interface Gauges {
  readonly peers: number
  readonly rooms: number
  readonly direct: number
  readonly relay: number
  readonly roundTrips: RoundTrips
}

export const NO_GAUGES: Gauges = { peers: 0, rooms: 0, direct: 0, relay: 0, roundTrips: NO_ROUND_TRIPS }

export interface HistoryPoint extends Gauges {
  /** When the point begins, in steps since 1970. */
  readonly step: number
  readonly counts: TrafficCounts
}

export const stepMs = (everyMs: number) => Math.max(HISTORY_STEP_MIN_MS, Math.round(everyMs / 2))
export const windowMs = (everyMs: number) => Math.max(HEALTH_WINDOW_MIN_MS, everyMs * HEALTH_WINDOW_PERIODS)

export class History {
  readonly #stepMs: number
  #points: Map<number, HistoryPoint>
  #last: number

  constructor(everyMs: number, points: readonly HistoryPoint[] = []) {
    this.#stepMs = stepMs(everyMs)
    this.#points = new Map(points.map((point) => [point.step, point]))
    this.#last = Math.max(0, ...this.#points.keys())
  }

  /** Adds the points that are due, with the current values. After a gap, all missing points get these values. */
  roll(nowMs: number, gauges: () => Gauges): void {
    const step = Math.floor(nowMs / this.#stepMs)
    if (step <= this.#last) return
    const now = gauges()
    const from = Math.max(this.#last + 1, step - HISTORY_POINTS_MAX + 1)
    // Nothing is known about the time before the first point.
    for (let at = this.#last === 0 ? step : from; at <= step; at++) this.#put(at, now)
    this.#last = step
    for (const old of this.#points.keys()) if (old <= step - HISTORY_POINTS_MAX) this.#points.delete(old)
  }

  add(counts: TrafficCounts, fromMs: number, toMs: number): void {
    const oldest = (this.#last - HISTORY_POINTS_MAX + 1) * this.#stepMs
    // The clock of the room is so far behind that these counts are older than the history.
    if (toMs <= oldest) return
    const from = Math.max(Math.min(fromMs, toMs - 1), oldest)
    const last = Math.min(Math.floor(toMs / this.#stepMs), this.#last)
    for (let step = Math.min(Math.floor(from / this.#stepMs), last); step <= last; step++) {
      const begins = Math.max(from, step * this.#stepMs)
      const ends = step === last ? toMs : (step + 1) * this.#stepMs
      const point = this.#points.get(step) ?? { step, ...NO_GAUGES, counts: NO_TRAFFIC }
      const share = Math.min(1, Math.max(0, (ends - begins) / (toMs - from)))
      this.#points.set(step, { ...point, counts: addTraffic(point.counts, scaleTraffic(counts, share)) })
    }
  }

  since(fromMs: number): TrafficCounts {
    let sum = NO_TRAFFIC
    for (const { step, counts } of this.#points.values())
      if ((step + 1) * this.#stepMs > fromMs) sum = addTraffic(sum, counts)
    return sum
  }

  /** Returns the points that ended by this time, the oldest first. */
  points(untilMs = Number.POSITIVE_INFINITY): readonly HistoryPoint[] {
    return [...this.#points.values()]
      .filter(({ step }) => (step + 1) * this.#stepMs <= untilMs)
      .sort((a, b) => a.step - b.step)
  }

  #put(step: number, gauges: Gauges): void {
    this.#points.set(step, { counts: NO_TRAFFIC, ...this.#points.get(step), ...gauges, step })
  }
}
