// The *neighbours* of one overlay (overlay.ts), which are the few of its peers to which we are
// linked. This table limits the rate of their messages, and tells the overlay's listener when one
// of them comes, goes, falls silent or recovers.

import { parseEndpointKey } from '../../protocol/connections/frames.ts'
import type { ConnectionSettings } from '../../protocol/connections/settings.ts'
import { RateLimiter } from '../../protocol/core/base/rate-limiter.ts'
import { type Endpoint, nowMs } from '../core/index.ts'
import type { OverlayListener } from './types.ts'

interface Neighbour {
  readonly endpoint: Endpoint
  /** Limits the neighbour's incoming messages. */
  readonly limiter: RateLimiter
  /** True while the link is silent, but has not yet failed. */
  isSuspected: boolean
}

export class OverlayNeighbours {
  readonly #listener: OverlayListener
  readonly #settings: ConnectionSettings
  readonly #byEndpointKey = new Map<string, Neighbour>()

  constructor(listener: OverlayListener, settings: ConnectionSettings) {
    this.#listener = listener
    this.#settings = settings
  }

  get endpoints(): readonly Endpoint[] {
    return [...this.#byEndpointKey.values()].map(({ endpoint }) => endpoint)
  }

  has(endpointKey: string): boolean {
    return this.#byEndpointKey.has(endpointKey)
  }

  /** Adds or removes a neighbour. */
  update(endpointKey: string, isNeighbour: boolean): void {
    const endpoint = parseEndpointKey(endpointKey)
    if (isNeighbour) {
      const limiter = new RateLimiter()
      this.#byEndpointKey.set(endpointKey, { endpoint, limiter, isSuspected: false })
    } else {
      this.#byEndpointKey.delete(endpointKey)
    }

    this.#listener.neighbour(endpoint, isNeighbour)
  }

  /** Forgets all neighbours without telling the listener. */
  clear(): void {
    this.#byEndpointKey.clear()
  }

  /** Counts a frame against its sender's rate limit. Returns false if a neighbour exceeds that. */
  admitFrame(endpointKey: string): boolean {
    const neighbour = this.#byEndpointKey.get(endpointKey)
    const { messagesPerSecond: perSecond, messagesBurst: burst } = this.#settings
    return neighbour === undefined || neighbour.limiter.take({ perSecond, burst }, 1, nowMs()).ok
  }

  /** Passes a message to the listener. Returns false if its sender is not a neighbour. */
  deliver(endpointKey: string, bytes: Uint8Array): boolean {
    const neighbour = this.#byEndpointKey.get(endpointKey)
    if (neighbour === undefined) {
      return false
    }

    this.setSuspected(endpointKey, false) // A message proves that the neighbour is alive.
    this.#listener.message(neighbour.endpoint, bytes)
    return true
  }

  setSuspected(endpointKey: string, isSuspected: boolean): void {
    const neighbour = this.#byEndpointKey.get(endpointKey)
    if (neighbour === undefined || neighbour.isSuspected === isSuspected) {
      return
    }

    neighbour.isSuspected = isSuspected

    if (isSuspected) {
      this.#listener.suspected?.(neighbour.endpoint)
    } else {
      this.#listener.recovered?.(neighbour.endpoint)
    }
  }
}
