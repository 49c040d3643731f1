// What the direct (WebRTC) connections of one client share: the ICE servers, the measurements of
// our network, and the limit on their number. link/links.ts loads this while the first room is
// being joined, and each link calls `negotiate` when it first wants a direct connection.
//
// A *link* is the connection to one remote client, over any route. It becomes *visible* when the
// application first shares a room with that client, and stays so after the client has left. Until
// then, only Waypost's own features use it.

import { FEATURE_LINKS_MAX } from '../../../protocol/core/webrtc/negotiation/limits.ts'
import type { NatType } from '../../../protocol/core/webrtc/paths/nat.ts'
import type { DeclineReason } from '../../../protocol/core/wire/frame-registry.ts'
import type { Failures } from '../base/failures.ts'
import type { TurnStatus } from '../base/status-report.ts'
import { type AttemptReporter, createAttemptReporter } from './attempt-reports.ts'
import type { Connector, DirectExtensions } from './direct-path.ts'
import { IceServers, type IceSource } from './ice-servers.ts'
import { LocalNetwork } from './local-network.ts'
import { Negotiation, type NegotiationLink } from './negotiation.ts'
import { browserConnector } from './webrtc-path.ts'

// `connect()` needs this if the application brings its own ICE servers.

export interface ConnectableLink extends NegotiationLink {
  /** True if a direct connection is open or is being opened. Either counts towards the limit. */
  readonly hasDirectConnection: boolean
  /** True while the peer is in a room of the application. */
  readonly isInAppRoom: boolean
  closeDirect(): void
}

/** The client's links, and what uses them besides rooms. */
interface LinkTable {
  readonly all: ReadonlyMap<string, ConnectableLink>
  /** The ids of the peers that the application has blocked. */
  readonly blocked: ReadonlySet<string>
  /** True if a feature wants the link to stay open. */
  isHeld(link: ConnectableLink): boolean
  hasStreams(link: ConnectableLink): boolean
}

export interface DirectOptions extends IceSource {
  /** The reason why direct connections are disabled on this client, if they are. */
  readonly directDisabledReason: DeclineReason | undefined
  readonly failures: Failures
}

/** The part of the client that holds its features. They are undefined until they have loaded. */
interface FeatureSource {
  readonly features: { readonly extensions: DirectExtensions } | undefined
}

export class DirectConnections {
  readonly #options: DirectOptions
  readonly #links: LinkTable
  readonly #client: FeatureSource
  readonly #servers: IceServers
  readonly #network: LocalNetwork
  readonly #reportAttempt: AttemptReporter
  readonly #browserConnector = browserConnector()

  constructor(options: DirectOptions, links: LinkTable, client: FeatureSource) {
    const { edges, failures } = options

    this.#options = options
    this.#links = links
    this.#client = client
    this.#servers = new IceServers(options)
    this.#network = new LocalNetwork(edges, this.#servers, () => this.#connector)
    this.#reportAttempt = createAttemptReporter(edges)

    // Prepare the first connection ahead of time. A client that never connects directly skips this,
    // because it must not contact a STUN server either.
    if (this.#disabledReason === undefined) {
      const preparing = this.#connector.prepare?.(this.#servers, edges.client.closed)
      preparing?.catch(failures.reporter('preparing WebRTC'))
    }
  }

  get #disabledReason(): DeclineReason | undefined {
    return this.#options.directDisabledReason
  }

  /** Creates the connections. A feature can replace the browser's WebRTC with its own transport. */
  get #connector(): Connector {
    return this.#client.features?.extensions.connector ?? this.#browserConnector
  }

  /**
   * `polite` is true on exactly one side, which withdraws its offer if both sides make one at the
   * same time.
   */
  negotiate(link: ConnectableLink, polite: boolean): Negotiation {
    return new Negotiation(link, {
      polite,
      servers: this.#servers,
      network: this.#network,
      connector: this.#connector,
      reportAttempt: this.#reportAttempt,
      onFailure: this.#options.failures.reporter('using WebRTC'),
      declineReason: () => this.#declineReason(link),
      beforeConnecting: () => {
        if (this.#isAtLimit(link)) {
          this.#findReplaceable(link)?.closeDirect()
        }
      },
    })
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
      iceTransportPolicy: this.#disabledReason === undefined ? 'all' : 'relay',
    }
  }

  get nat(): NatType | undefined {
    return this.#network.lastKnownNat
  }

  get turn(): TurnStatus | undefined {
    return this.#servers.status
  }

  /**
   * Returns the reason why the link is not allowed to connect directly now, or undefined if it is
   * allowed.
   */
  #declineReason(link: ConnectableLink): DeclineReason | undefined {
    if (this.#disabledReason !== undefined) {
      return this.#disabledReason
    }

    const isFull = this.#isAtLimit(link) && this.#findReplaceable(link) === undefined

    // A blocked peer gets the same answer as if we were full, so it does not learn of the block.
    return isFull || this.#links.blocked.has(link.id) ? 'too-many' : undefined
  }

  /** Returns true if there are too many direct connections for this link to get one. */
  #isAtLimit({ isVisible }: ConnectableLink): boolean {
    const connected = [...this.#links.all.values()].filter((other) => other.hasDirectConnection)

    // A visible link competes only with other visible ones, so that features cannot crowd it out.
    if (isVisible) {
      return connected.filter((other) => other.isVisible).length >= this.#connector.connectionsMax
    }

    // A link that only features use competes with all others.
    const { featureLinksMax = FEATURE_LINKS_MAX } = this.#client.features?.extensions ?? {}
    return connected.length >= featureLinksMax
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

    const links = this.#links
    const formerMembers = [...links.all.values()].filter(
      (other) => other.hasDirectConnection && isFormerMember(other) && !links.hasStreams(other),
    )

    return formerMembers.find((other) => !links.isHeld(other)) ?? formerMembers[0]
  }
}

/** True if the application has used the link, but the peer has since left its rooms. */
function isFormerMember(link: ConnectableLink): boolean {
  return link.isVisible && !link.isInAppRoom
}
