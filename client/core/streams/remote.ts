// Lets a file transfer watch the endpoint (such as a browser tab) at the other end of its stream.
// A transfer outlives outages, so this keeps working after the stream and even its link have ended.

import type { Endpoint } from '../base/endpoint.ts'
import type { Links } from '../link/links.ts'
import type { PeerLink } from '../link/peer-link.ts'

export class RemoteEndpoint {
  readonly #links: Links
  readonly #peer: string
  #link: PeerLink

  constructor(link: PeerLink, links: Links) {
    this.#links = links
    this.#peer = link.id
    this.#link = link
  }

  /**
   * True if the endpoint has left on purpose or was removed. False if it has only lost its
   * connection, however long ago.
   */
  hasLeft(): boolean {
    return this.#refreshLink().hasLeft
  }

  /**
   * Sends an empty message. Resolves to true when the endpoint has acknowledged it, and to false if
   * the endpoint is in none of our rooms or the link gives up.
   */
  async probe(): Promise<boolean> {
    const link = this.#refreshLink()
    if (!link.hasRelay) {
      return false
    }

    const sending = link.send('streams', new Uint8Array(), { timeoutMs: Number.POSITIVE_INFINITY })
    const [{ status }] = await Promise.allSettled([sending])
    return status === 'fulfilled'
  }

  /** Returns all endpoints of the same peer that are in one of our rooms, with the newest last. */
  siblings(): readonly Endpoint[] {
    return [...this.#links.all.values()].filter(({ id, hasRelay }) => id === this.#peer && hasRelay)
  }

  /** After a long absence, an endpoint returns with a new link. */
  #refreshLink(): PeerLink {
    this.#link = this.#links.all.get(this.#link.connectionId) ?? this.#link
    return this.#link
  }
}
