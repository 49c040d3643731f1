// Counts a client's offline time, its errors, and how long its links stay on each path, from one
// periodic report to the next.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import {
  type ClientCountName,
  type ClientCounts,
  COUNTED_ERRORS,
  TRAFFIC_COUNTS,
} from '../../protocol/monitoring/client-report.ts'
import type { ReportSource } from '../core/internals.ts'

/**
 * A link's time on a path is counted only if it lasted at least this long, because every link
 * briefly uses the relay at first.
 */
const PATH_SECONDS_MIN = 5

/** Error counts for all clients on this page, accumulated since the last report by any of them. */
let errorCounts: Record<string, number> = {}

export class ClientCounters {
  readonly #source: ReportSource
  /** The current path of each link, keyed by connection id. */
  readonly #paths = new Map<
    string,
    { readonly path: 'direct' | 'relay'; readonly sinceMs: number }
  >()
  #counts: ClientCounts = {}
  #lastReportAtMs = performance.now()
  #offlineSinceMs: number | undefined
  #trafficAtLastReport: ClientCounts = {}

  constructor(source: ReportSource) {
    this.#source = source
    WaypostError.onError = (code) => {
      errorCounts[code] = (errorCounts[code] ?? 0) + 1
    }
    source.onEdge('online', (isOnline, hadFailed) => this.#trackOfflineTime(isOnline, hadFailed))
  }

  /** Returns the counts and resets them. */
  take(): ClientCounts {
    this.#add('watchedMs', performance.now() - this.#lastReportAtMs)

    for (const code of COUNTED_ERRORS) {
      this.#add(code, errorCounts[code] ?? 0)
    }

    const traffic = this.#source.counts
    for (const name of TRAFFIC_COUNTS) {
      this.#add(name, traffic[name] - (this.#trafficAtLastReport[name] ?? 0))
    }

    this.#trafficAtLastReport = traffic
    const counts = { ...this.#counts, ...this.#source.extensions?.takeConsensusCounts?.() }
    errorCounts = {}
    this.#counts = {}
    this.#lastReportAtMs = performance.now()

    return counts
  }

  /**
   * Offline time is counted only if a connection to the edge failed while the device believed that
   * it had a network.
   */
  #trackOfflineTime(isOnline: boolean, hadFailed: boolean): void {
    if (!isOnline && globalThis.navigator?.onLine !== false) {
      this.#offlineSinceMs = performance.now()
    }

    if (!isOnline || this.#offlineSinceMs === undefined) {
      return
    }

    if (hadFailed) {
      this.#add('offlineMs', performance.now() - this.#offlineSinceMs)
    }

    this.#offlineSinceMs = undefined
  }

  /** Counts the time that a link has spent on its previous path. A closed link has no `path`. */
  recordPath(connectionId: string, path: 'direct' | 'relay' | undefined): void {
    const previous = this.#paths.get(connectionId)
    if (previous?.path === path) {
      return
    }

    if (path === undefined) {
      this.#paths.delete(connectionId)
    } else {
      this.#paths.set(connectionId, { path, sinceMs: performance.now() })
    }

    if (previous === undefined) {
      return
    }

    const seconds = (performance.now() - previous.sinceMs) / 1_000
    if (seconds < PATH_SECONDS_MIN) {
      return
    }

    this.#add(`${previous.path}Ended`, 1)
    this.#add(`${previous.path}Seconds`, seconds)
  }

  #add(name: ClientCountName, amount: number): void {
    if (amount > 0) {
      this.#counts[name] = (this.#counts[name] ?? 0) + Math.round(amount)
    }
  }
}
