// The peers that have left a document's hidden room (member-room.ts), but still count as present.
//
// A peer that leaves the room may merely have lost its connection to the edge, so it goes on
// counting if we can still reach it over a link. But on an edge with access control, it may also
// have left because its access was revoked. There, it counts only while we are disconnected from
// the room ourselves, and so cannot know why it left.
//
// We check this whenever a peer leaves, or our own connection changes. Links need no watching in
// between, because nothing is synced with a peer whose link is down.

import type { Endpoint, FeatureHost } from '../core/index.ts'
import { getLinks } from '../core/internals.ts'

export class DepartedPeers {
  readonly #host: FeatureHost
  readonly #onDropped: (endpoint: Endpoint) => void
  readonly #endpoints = new Map<string, Endpoint>()
  /** True while we are disconnected from the room ourselves. */
  #isInterrupted = false

  constructor(host: FeatureHost, onDropped: (endpoint: Endpoint) => void) {
    this.#host = host
    this.#onDropped = onDropped
  }

  values(): Iterable<Endpoint> {
    return this.#endpoints.values()
  }

  add(endpoint: Endpoint): void {
    this.#endpoints.set(endpoint.connectionId, endpoint)
    this.#dropThoseThatNoLongerCount()
  }

  /** Call this when a peer is back in the room. It does not call `onDropped`. */
  delete(connectionId: string): void {
    this.#endpoints.delete(connectionId)
  }

  setInterrupted(isInterrupted: boolean): void {
    this.#isInterrupted = isInterrupted
    this.#dropThoseThatNoLongerCount()
  }

  #dropThoseThatNoLongerCount(): void {
    for (const endpoint of this.#endpoints.values()) {
      if (!this.#stillCounts(endpoint)) {
        this.#endpoints.delete(endpoint.connectionId)
        this.#onDropped(endpoint)
      }
    }
  }

  #stillCounts(endpoint: Endpoint): boolean {
    const isReachable = getLinks(this.#host).find(endpoint)?.isReachable === true

    // Only an edge with access control states a peer's access.
    const hasAccessControl = endpoint.access !== undefined
    const isPresumedRevoked = hasAccessControl && !this.#isInterrupted

    return isReachable && !isPresumedRevoked
  }
}
