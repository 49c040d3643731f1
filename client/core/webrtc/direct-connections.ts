// What the direct connections of one client share: their ICE servers, their transport, and the
// limit on their number.
//
// A link becomes *visible* when the application first shares a room with its endpoint, and stays so
// after that has left. Until then, only features use it.

import { FEATURE_LINKS_MAX } from '../../../protocol/core/webrtc/negotiation/limits.ts'
import type { DeclineReason } from '../../../protocol/core/wire/frame-registry.ts'
import type { ClientParts } from '../client-parts.ts'
import type { Connector, DirectExtensions, DirectLink } from './direct-path.ts'
import { IceServers } from './ice-servers.ts'
import { BrowserConnector } from './webrtc-path.ts'

/** The client's links (link/links.ts). */
interface LinkTable {
  readonly all: ReadonlyMap<string, DirectLink>
  readonly blocked: ReadonlySet<string>
  readonly directDisabledReason: DeclineReason | undefined
  readonly listener: { readonly features: { readonly extensions: DirectExtensions } | undefined }
  isHeld(link: DirectLink): boolean
  hasStreams(link: DirectLink): boolean
}

export class DirectConnections {
  readonly servers: IceServers
  readonly onFailure: (error: unknown) => void

  readonly #links: LinkTable
  readonly #browserConnector = new BrowserConnector()

  constructor(parts: ClientParts, links: LinkTable) {
    this.#links = links
    this.servers = new IceServers(parts)
    this.onFailure = parts.failures.reporter('using WebRTC')

    try {
      if (parts.directDisabledReason === undefined) {
        this.connector.prepare?.(parts.edges.client.closed)
      }
    } catch (error) {
      this.onFailure(error) // A browser refuses if the page has too many connections.
    }
  }

  get extensions(): DirectExtensions {
    return this.#links.listener.features?.extensions ?? {}
  }

  get connector(): Connector {
    return this.extensions.connector ?? this.#browserConnector
  }

  /** Returns why the link may not get a direct connection now, if that is so. */
  declineReason(link: DirectLink): DeclineReason | undefined {
    const { directDisabledReason, blocked } = this.#links
    const isFull = this.#isAtLimit(link) && this.#findReplaceable(link) === undefined

    // A blocked peer gets the same answer as if we were full, so it does not learn of the block.
    return directDisabledReason ?? (isFull || blocked.has(link.id) ? 'too-many' : undefined)
  }

  /** Closes another link's connection, if the limit requires that. */
  makeRoomFor(link: DirectLink): void {
    if (this.#isAtLimit(link)) {
      this.#findReplaceable(link)?.closeDirect()
    }
  }

  get #connected(): DirectLink[] {
    return [...this.#links.all.values()].filter((link) => link.hasDirectConnection)
  }

  /** A visible link competes only with other visible ones, so that features cannot crowd it out. */
  #isAtLimit({ isVisible }: DirectLink): boolean {
    return isVisible
      ? this.#connected.filter((link) => link.isVisible).length >= this.connector.connectionsMax
      : this.#connected.length >= (this.extensions.featureLinksMax ?? FEATURE_LINKS_MAX)
  }

  /**
   * A member of the application's rooms may take the place of a peer that has left them. A link
   * with open streams is never chosen, and one that a feature holds only if there is no other.
   */
  #findReplaceable({ isVisible, isInAppRoom }: DirectLink): DirectLink | undefined {
    if (!isVisible || !isInAppRoom) {
      return undefined
    }

    const formerMembers = this.#connected.filter(
      (link) => link.isVisible && !link.isInAppRoom && !this.#links.hasStreams(link),
    )
    return formerMembers.find((link) => !this.#links.isHeld(link)) ?? formerMembers[0]
  }
}
