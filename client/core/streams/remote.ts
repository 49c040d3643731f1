// Lets a file transfer watch the endpoint at the other end of its stream. A transfer outlives
// outages, so this keeps working after the stream and even its link have ended.

import type { Endpoint } from '../base/endpoint.ts'
import type { Links } from '../link/links.ts'
import type { PeerLink } from '../link/peer-link.ts'

export interface RemoteWatcher {
  /**
   * True if the endpoint has left on purpose or was removed. False if it has only lost its
   * connection, however long ago.
   */
  hasLeft(): boolean
  /**
   * Sends an empty message. Resolves to true when the endpoint has acknowledged it, and to false if
   * the link has no relay or gives up.
   */
  probe(): Promise<boolean>
  /** Returns the peer's endpoints that have a relay, which may include this one. Newest last. */
  listPeerEndpoints(): readonly Endpoint[]
}

export class RemoteEndpoint implements RemoteWatcher {
  readonly #links: Links
  readonly #peer: string
  #link: PeerLink

  constructor(link: PeerLink, links: Links) {
    this.#links = links
    this.#peer = link.id
    this.#link = link
  }

  hasLeft(): boolean {
    return this.#refreshLink().hasLeft
  }

  async probe(): Promise<boolean> {
    const link = this.#refreshLink()
    if (!link.hasRelay) {
      return false
    }

    const sending = link.send('streams', new Uint8Array(), { timeoutMs: Number.POSITIVE_INFINITY })
    const [{ status }] = await Promise.allSettled([sending])
    return status === 'fulfilled'
  }

  listPeerEndpoints(): readonly Endpoint[] {
    return [...this.#links.all.values()].filter(({ id, hasRelay }) => id === this.#peer && hasRelay)
  }

  /** Returns the endpoint's latest link. After a long absence, it comes back with a new one. */
  #refreshLink(): PeerLink {
    this.#link = this.#links.findByEndpoint(this.#link) ?? this.#link
    return this.#link
  }
}
