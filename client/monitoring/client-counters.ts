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
let errors: Record<string, number> = {}

export class ClientCounters {
  readonly #source: ReportSource
  /** The current path of each link, keyed by connection id. */
  readonly #paths = new Map<
    string,
    { readonly path: 'direct' | 'relay'; readonly sinceMs: number }
  >()
  #counts: ClientCounts = {}
  #sinceMs = performance.now()
  #offlineSinceMs: number | undefined
  #trafficAtLastReport: ClientCounts = {}

  constructor(source: ReportSource) {
    this.#source = source
    WaypostError.onError = (code) => {
      errors[code] = (errors[code] ?? 0) + 1
    }
    source.onEdge('online', (isOnline, hadFailed) => this.#onlineChanged(isOnline, hadFailed))
  }

  /** Returns the counts and resets them. */
  take(): ClientCounts {
    this.#add('watchedMs', performance.now() - this.#sinceMs)

    for (const code of COUNTED_ERRORS) {
      this.#add(code, errors[code] ?? 0)
    }

    const traffic = this.#source.counts
    for (const name of TRAFFIC_COUNTS) {
      this.#add(name, traffic[name] - (this.#trafficAtLastReport[name] ?? 0))
    }

    this.#trafficAtLastReport = traffic
    const counts = { ...this.#counts, ...this.#source.extensions?.takeConsensusCounts?.() }
    errors = {}
    this.#counts = {}
    this.#sinceMs = performance.now()

    return counts
  }

  /**
   * Offline time is counted only if a connection to the edge failed while the device believed that
   * it had a network.
   */
  #onlineChanged(isOnline: boolean, hadFailed: boolean): void {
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
  pathChanged(connectionId: string, path: 'direct' | 'relay' | undefined): void {
    const before = this.#paths.get(connectionId)
    if (before?.path === path) {
      return
    }

    if (path === undefined) {
      this.#paths.delete(connectionId)
    } else {
      this.#paths.set(connectionId, { path, sinceMs: performance.now() })
    }

    if (before === undefined) {
      return
    }

    const seconds = (performance.now() - before.sinceMs) / 1_000
    if (seconds < PATH_SECONDS_MIN) {
      return
    }

    this.#add(`${before.path}Ended`, 1)
    this.#add(`${before.path}Seconds`, seconds)
  }

  #add(name: ClientCountName, amount: number): void {
    if (amount > 0) {
      this.#counts[name] = (this.#counts[name] ?? 0) + Math.round(amount)
    }
  }
}
