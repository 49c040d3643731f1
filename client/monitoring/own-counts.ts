// Counts what a client reports about itself: its time without an edge, how long links stay on their paths, and its errors.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import {
  type ClientCountName,
  type ClientCounts,
  COUNTED_ERRORS,
} from '../../protocol/monitoring/client-counts.ts'
import { PATH_SECONDS_MIN } from '../../protocol/monitoring/limits.ts'
import type { Endpoint, FeatureHost } from '../core/index.ts'

/** Errors of all clients in this page, since any of them last reported. */
let errors: Record<string, number> = {}

export class OwnCounts {
  readonly #host: FeatureHost
  readonly #paths = new Map<string, { readonly path: 'direct' | 'relay'; readonly sinceMs: number }>()
  #counts: ClientCounts = {}
  #sinceMs = performance.now()
  #offlineSinceMs: number | undefined

  constructor(host: FeatureHost) {
    this.#host = host
    WaypostError.onError = (code) => {
      errors[code] = (errors[code] ?? 0) + 1
    }
    host.edges.on('online', (isOnline, hadFailed) => this.#onlineChanged(isOnline, hadFailed))
    host.links.onChange((tab) => this.#linkChanged(tab))
    for (const { endpoint: tab } of host.links.all) this.#linkChanged(tab)
  }

  /** Returns the counts, and begins anew. */
  take(): ClientCounts {
    this.#add('watchedMs', performance.now() - this.#sinceMs)
    for (const code of COUNTED_ERRORS) this.#add(code, errors[code] ?? 0)
    const counts = this.#counts
    errors = {}
    this.#counts = {}
    this.#sinceMs = performance.now()
    return counts
  }

  /** A client that has left its rooms has no outage. Neither has a device that knows it has no network. */
  #onlineChanged(isOnline: boolean, hadFailed: boolean): void {
    if (!isOnline && globalThis.navigator?.onLine !== false) this.#offlineSinceMs = performance.now()
    if (!isOnline || this.#offlineSinceMs === undefined) return
    if (hadFailed) this.#add('offlineMs', performance.now() - this.#offlineSinceMs)
    this.#offlineSinceMs = undefined
  }

  #linkChanged(tab: Endpoint): void {
    const link = this.#host.links.of(tab)
    const path = link?.isReachable ? (link.heardAtMs === undefined ? 'relay' : 'direct') : undefined
    const before = this.#paths.get(tab.connectionId)
    if (before?.path === path) return
    if (path === undefined) this.#paths.delete(tab.connectionId)
    else this.#paths.set(tab.connectionId, { path, sinceMs: performance.now() })
    const seconds = before === undefined ? 0 : (performance.now() - before.sinceMs) / 1_000
    if (before === undefined || seconds < PATH_SECONDS_MIN) return
    this.#add(`${before.path}Ended`, 1)
    this.#add(`${before.path}Seconds`, seconds)
  }

  #add(name: ClientCountName, amount: number): void {
    if (amount > 0) this.#counts[name] = (this.#counts[name] ?? 0) + Math.round(amount)
  }
}
