// What the direct (WebRTC) connections of one client share: the ICE servers, the measurements of
// our network, and the limit on their number. link/links.ts loads this while the first room is
// being joined, and each link calls `negotiate` when it first wants a direct connection.
//
// A *link* is the connection to one remote client, over any path. It is *visible* if the
// application uses it, and *held* if a feature wants it to stay open.

import { FEATURE_LINKS_MAX } from '../../../protocol/core/webrtc/negotiation/limits.ts'
import type { NatType } from '../../../protocol/core/webrtc/paths/nat.ts'
import type { DeclineReason } from '../../../protocol/core/wire/frame-registry.ts'
import { nowMs } from '../base/clock.ts'
import type { TurnStatus } from '../base/status-report.ts'
import type { Connector, DirectExtensions } from './direct-path.ts'
import { IceServers, type IceSource } from './ice-servers.ts'
import { LocalNetwork } from './local-network.ts'
import { Negotiation, type NegotiationLink } from './negotiation.ts'
import { browserConnector } from './webrtc-path.ts'

// `connect()` needs this if the application brings its own ICE servers.
export { checkedIceServers } from './ice-servers.ts'

export interface ConnectableLink extends NegotiationLink {
  /** True if a direct connection exists or is being made. */
  readonly isConnecting: boolean
  /** True if the endpoint is in one of our rooms, apart from those reserved for features. */
  readonly isInAppRoom: boolean
  closeDirect(): void
}

/** The client's links, and what uses them besides rooms. */
interface LinkTable {
  readonly all: ReadonlyMap<string, ConnectableLink>
  readonly blocked: ReadonlySet<string>
  isHeld(link: ConnectableLink): boolean
  hasStreams(link: ConnectableLink): boolean
}

export interface DirectOptions extends IceSource {
  /** The reason why this client never connects directly, if that is the case. */
  readonly directDisabledReason: DeclineReason | undefined
  readonly links: LinkTable
  extensions(): DirectExtensions
}

// The pieces of the client that `createDirectConnections` reads. Its features may load later.
type Parts = Pick<DirectOptions, 'edges' | 'directDisabledReason'> & {
  readonly iceServers: DirectOptions['custom']
}
type Client = { readonly features: { readonly extensions: DirectExtensions } | undefined }

/** Creates the direct connections of a client. */
export function createDirectConnections(parts: Parts, links: LinkTable, client: Client) {
  const extensions = () => client.features?.extensions ?? {}
  const direct = new DirectConnections({ ...parts, custom: parts.iceServers, links, extensions })
  direct.prepare()

  return direct
}

export class DirectConnections {
  readonly #options: DirectOptions
  readonly #servers: IceServers
  readonly #network: LocalNetwork
  readonly #browserConnector = browserConnector()
  readonly #negotiations = new WeakMap<ConnectableLink, Negotiation>()

  constructor(options: DirectOptions) {
    this.#options = options
    this.#servers = new IceServers(options)
    this.#network = new LocalNetwork(
      options.edges,
      this.#servers,
      () => options.extensions().connector,
    )
  }

  /**
   * Prepares the first connection ahead of time. A client that never connects directly skips this,
   * because it must not contact a STUN server either.
   */
  prepare(): void {
    const { directDisabledReason, edges } = this.#options
    if (directDisabledReason !== undefined) {
      return
    }

    const { closed, failures } = edges.client
    this.#connector.prepare?.(this.#servers, closed).catch(failures.reporter('preparing WebRTC'))
  }

  get #connector(): Connector {
    return this.#options.extensions().connector ?? this.#browserConnector
  }

  /**
   * `polite` is true on exactly one side, which withdraws its offer if both sides make one at the
   * same time.
   */
  negotiate(link: ConnectableLink, polite: boolean): Negotiation {
    const negotiation = new Negotiation(
      link,
      {
        polite,
        declineReason: () => this.#declineReason(link),
        isHeld: () => this.#options.links.isHeld(link),
        beforeConnecting: () => {
          if (this.#isAtLimit(link)) {
            this.#findReplaceable(link)?.closeDirect()
          }
        },
      },
      { servers: this.#servers, network: this.#network, connector: this.#connector },
    )

    this.#negotiations.set(link, negotiation)
    return negotiation
  }

  /** When something last arrived on the link's direct connection. */
  receivedAtMs(link: ConnectableLink): number | undefined {
    return this.#negotiations.get(link)?.health.silentSinceMs(nowMs())
  }

  /**
   * A client that allows no direct connections can still make audio and video calls, but only
   * through a TURN server.
   */
  async rtcConfiguration(): Promise<RTCConfiguration> {
    await this.#servers.ready()
    const iceServers = [...this.#servers.current] as RTCIceServer[]
    return {
      iceServers,
      iceTransportPolicy: this.#options.directDisabledReason === undefined ? 'all' : 'relay',
    }
  }

  get nat(): NatType | undefined {
    return this.#network.nat
  }

  get turn(): TurnStatus | undefined {
    return this.#servers.status
  }

  /**
   * Returns the reason why the link is not allowed to connect directly now, or undefined if it is
   * allowed.
   */
  #declineReason(link: ConnectableLink): DeclineReason | undefined {
    const { directDisabledReason, links } = this.#options
    if (directDisabledReason !== undefined) {
      return directDisabledReason
    }

    // A blocked peer is told that we have no space, so that it does not learn of the block.
    const isFull = this.#isAtLimit(link) && this.#findReplaceable(link) === undefined
    return isFull || links.blocked.has(link.id) ? 'too-many' : undefined
  }

  /**
   * Returns true if there are too many direct connections for this link to get one. The
   * application's links have a separate limit, so that features cannot crowd them out.
   */
  #isAtLimit({ isVisible }: ConnectableLink): boolean {
    const { links, extensions } = this.#options
    const { featureLinksMax = FEATURE_LINKS_MAX } = extensions()
    const connecting = [...links.all.values()].filter((other) => other.isConnecting)

    // A visible link competes only with other visible ones, but a feature's link with all.
    return isVisible
      ? connecting.filter((other) => other.isVisible).length >= this.#connector.connectionsMax
      : connecting.length >= featureLinksMax
  }

  /**
   * Returns a link whose direct connection may be closed to make way for this one. We do that only
   * for a member of the application's rooms, and only at the expense of a peer that has left those
   * rooms. A link with open streams is never chosen, and one that a feature holds only if there is
   * no other.
   */
  #findReplaceable(link: ConnectableLink): ConnectableLink | undefined {
    if (!link.isVisible || !link.isInAppRoom) {
      return undefined
    }

    const { links } = this.#options
    const formerMembers = [...links.all.values()].filter(
      (other) =>
        other.isConnecting && other.isVisible && !other.isInAppRoom && !links.hasStreams(other),
    )

    return formerMembers.find((other) => !links.isHeld(other)) ?? formerMembers[0]
  }
}
