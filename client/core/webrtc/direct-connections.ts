// The direct connections of one client: their ICE servers, and their limits. Loaded while the first
// room is being joined.

import { FEATURE_LINKS_MAX } from '../../../protocol/core/webrtc/negotiation/limits.ts'
import type { NatType } from '../../../protocol/core/webrtc/paths/nat.ts'
import type { DeclineReason } from '../../../protocol/core/wire/frame-registry.ts'
import type { TurnStatus } from '../base/types.ts'
import type { DirectExtensions } from './direct-path.ts'
import { IceServers, type IceSource } from './ice-servers.ts'
import { LocalNetwork } from './local-network.ts'
import { Negotiation, type NegotiationLink } from './negotiation.ts'
import { BROWSER_CONNECTOR } from './webrtc-path.ts'

export interface ConnectableLink extends NegotiationLink {
  /** True if a direct connection exists or is being made. */
  readonly isConnecting: boolean
}

export interface DirectOptions extends IceSource {
  /** The reason why this client never connects directly, if that is the case. */
  readonly notDirect: DeclineReason | undefined
  readonly links: ReadonlyMap<string, ConnectableLink>
  readonly blocked: ReadonlySet<string>
  extensions(): DirectExtensions
}

type Parts = Pick<DirectOptions, 'edges' | 'notDirect'> & {
  readonly iceServers: DirectOptions['custom']
}
type Client = { readonly features: { readonly extensions: DirectExtensions } | undefined }

/** Creates the direct connections of a client. */
export function connectionsOf(
  parts: Parts,
  links: DirectOptions['links'],
  blocked: Set<string>,
  of: Client,
) {
  const extensions = () => of.features?.extensions ?? {}
  return new DirectConnections({ ...parts, custom: parts.iceServers, links, blocked, extensions })
}

export class DirectConnections {
  readonly #options: DirectOptions
  readonly #servers: IceServers
  readonly #network: LocalNetwork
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
   * `polite` is true on exactly one side, which withdraws its offer if both sides make one at the
   * same time.
   */
  negotiate(link: ConnectableLink, polite: boolean): Negotiation {
    const negotiation = new Negotiation(
      link,
      { polite, declineReason: () => this.#declineReason(link) },
      this.#servers,
      this.#network,
      this.#options.extensions().connector ?? BROWSER_CONNECTOR,
    )
    this.#negotiations.set(link, negotiation)
    return negotiation
  }

  /**
   * Returns when something last arrived on the link's direct connection. Returns undefined unless
   * that connection is open.
   */
  receivedAtMs(link: ConnectableLink): number | undefined {
    return this.#negotiations.get(link)?.health.receivedAtMs
  }

  /**
   * A client that allows no direct connections can still make audio and video calls, but only
   * through a TURN server.
   */
  async rtcConfiguration(): Promise<RTCConfiguration> {
    await this.#servers.ready()
    const iceServers = [...this.#servers.now] as RTCIceServer[]
    return {
      iceServers,
      iceTransportPolicy: this.#options.notDirect === undefined ? 'all' : 'relay',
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
   * allowed. The application's connections have a separate limit, so that features cannot crowd
   * them out.
   */
  #declineReason({ id, isVisible }: ConnectableLink): DeclineReason | undefined {
    const { notDirect, links, blocked, extensions } = this.#options
    const { connector = BROWSER_CONNECTOR, featureLinksMax = FEATURE_LINKS_MAX } = extensions()
    if (notDirect !== undefined) return notDirect
    if (blocked.has(id)) return 'too-many'
    const connecting = [...links.values()].filter(
      (other) => other.isConnecting && (other.isVisible || !isVisible),
    )
    return connecting.length >= (isVisible ? connector.connectionsMax : featureLinksMax)
      ? 'too-many'
      : undefined
  }
}
