// Counts what happens in a client from one periodic report to the next: its offline time, errors,
// traffic and votes in agreements, and how long its links stay on each path.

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

/** For each path, the names of the counts for the number of stays on it and for their length. */
const PATH_COUNT_NAMES = {
  direct: { stays: 'directEnded', seconds: 'directSeconds' },
  relay: { stays: 'relayEnded', seconds: 'relaySeconds' },
} as const

/** Called whenever a `WaypostError` is constructed, whether or not it is thrown. */
function countError(code: string): void {
  errorCounts[code] = (errorCounts[code] ?? 0) + 1
}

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
    WaypostError.onError = countError
    source.onEdge('online', (isOnline, hadFailedToConnect) => {
      if (isOnline) {
        this.#onOnline(hadFailedToConnect)
      } else {
        this.#onOffline()
      }
    })
  }

  /** Returns the counts and resets them. */
  take(): ClientCounts {
    // This is the length of the period that the counts cover.
    this.#add('watchedMs', performance.now() - this.#lastReportAtMs)

    for (const code of COUNTED_ERRORS) {
      this.#add(code, errorCounts[code] ?? 0)
    }

    const traffic = this.#source.counts // This is a snapshot of the totals.
    for (const name of TRAFFIC_COUNTS) {
      this.#add(name, traffic[name] - (this.#trafficAtLastReport[name] ?? 0))
    }

    this.#trafficAtLastReport = traffic

    const consensusCounts = this.#source.extensions?.takeConsensusCounts?.()
    const counts = { ...this.#counts, ...consensusCounts }
    errorCounts = {}
    this.#counts = {}
    this.#lastReportAtMs = performance.now()

    return counts
  }

  /** Time without any network is not the edge's fault, so it is not counted. */
  #onOffline(): void {
    const hasNetwork = globalThis.navigator?.onLine ?? true
    if (hasNetwork) {
      this.#offlineSinceMs = performance.now()
    }
  }

  /** The time offline counts only if an attempt to connect to the edge has failed during it. */
  #onOnline(hadFailedToConnect: boolean): void {
    if (hadFailedToConnect && this.#offlineSinceMs !== undefined) {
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

    const names = PATH_COUNT_NAMES[previous.path]
    this.#add(names.stays, 1)
    this.#add(names.seconds, seconds)
  }

  #add(name: ClientCountName, amount: number): void {
    if (amount > 0) {
      this.#counts[name] = (this.#counts[name] ?? 0) + Math.round(amount)
    }
  }
}
