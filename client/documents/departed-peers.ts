// The peers that have left a document's hidden room (member-room.ts), but still count as members.
//
// A peer that leaves the room may only have lost its connection to the edge, so it still counts as
// a member while our link to it is up. On a closed edge (one with access control), a peer may also
// leave because its access was revoked. There, a departed peer counts as a member only while we are
// disconnected from the room ourselves, and so cannot know why the peer left.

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
    this.#dropUnlessOffline()
  }

  delete(connectionId: string): void {
    this.#endpoints.delete(connectionId)
  }

  setInterrupted(isInterrupted: boolean): void {
    this.#isInterrupted = isInterrupted
    this.#dropUnlessOffline()
  }

  /** Stops counting departed peers as members, unless they are linked and may only be offline. */
  #dropUnlessOffline(): void {
    for (const endpoint of this.#endpoints.values()) {
      const link = getLinks(this.#host).find(endpoint)

      // Only a closed edge states a peer's access, and only such an edge can revoke it.
      const canBeRevoked = endpoint.access !== undefined
      const mayOnlyHaveLostEdge = this.#isInterrupted || !canBeRevoked
      if (link?.isReachable && mayOnlyHaveLostEdge) {
        continue
      }

      this.#endpoints.delete(endpoint.connectionId)
      this.#onDropped(endpoint)
    }
  }
}
