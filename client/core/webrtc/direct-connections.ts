// The direct connections of one client: their ICE servers, and their limits. Loaded soon after the first message.

import {
  CONNECTIONS_MAX,
  FEATURE_LINKS_MAX,
  PEER_AVOIDED_MS,
  PEERS_AVOIDED_MAX,
} from '../../../protocol/core/negotiation/limits.ts'
import type { DeclineReason } from '../../../protocol/core/wire/frame-registry.ts'
import { nowMs } from '../machine-runner.ts'
import type { PeerId, TurnStatus } from '../types.ts'
import { IceServers, type IceSource } from './ice-servers.ts'
import { Negotiation, type NegotiationLink } from './negotiation.ts'

export interface ConnectableLink extends NegotiationLink {
  readonly id: PeerId
  /** False if only features use the link. */
  readonly isMet: boolean
  /** True if a direct connection exists or is being made. */
  readonly isConnecting: boolean
}

export interface DirectOptions extends IceSource {
  /** Set if this client never connects directly. */
  readonly notDirect: DeclineReason | undefined
  readonly links: ReadonlyMap<string, ConnectableLink>
  readonly blocked: ReadonlySet<string>
}

export class DirectConnections {
  readonly #options: DirectOptions
  readonly #servers: IceServers
  /** Peers whose links a feature has released. Until the time given here, we decline their offers. */
  readonly #avoided = new Map<PeerId, number>()

  constructor(options: DirectOptions) {
    this.#options = options
    this.#servers = new IceServers(options)
  }

  /** `polite` is true on exactly one side. Of two offers that cross, the polite side gives up its own. */
  negotiate(link: ConnectableLink, polite: boolean): Negotiation {
    if (this.#options.notDirect === undefined) void this.#servers.askEdge()
    return new Negotiation(link, { polite, declineReason: () => this.#declineReason(link) }, this.#servers)
  }

  avoid(peer: PeerId): void {
    this.#avoided.delete(peer)
    this.#avoided.set(peer, nowMs() + PEER_AVOIDED_MS)
    if (this.#avoided.size > PEERS_AVOIDED_MAX)
      this.#avoided.delete(this.#avoided.keys().next().value as PeerId)
  }

  /** A client that connects to no peer directly still calls them, through a TURN server. */
  async rtcConfiguration(): Promise<RTCConfiguration> {
    await this.#servers.ready()
    const iceServers = [...this.#servers.now] as RTCIceServer[]
    return { iceServers, iceTransportPolicy: this.#options.notDirect === undefined ? 'all' : 'relay' }
  }

  get turn(): TurnStatus | undefined {
    return this.#servers.status
  }

  /**
   * Returns why the link gets no direct connection now, if that is so. The application's connections have a limit of their own, so that
   * features take none away.
   */
  #declineReason({ id, isMet }: ConnectableLink): DeclineReason | undefined {
    const { notDirect, links, blocked } = this.#options
    if (notDirect !== undefined) return notDirect
    if (blocked.has(id) || (!isMet && nowMs() < (this.#avoided.get(id) ?? 0))) return 'too-many'
    const connecting = [...links.values()].filter((other) => other.isConnecting && (other.isMet || !isMet))
    return connecting.length >= (isMet ? CONNECTIONS_MAX : FEATURE_LINKS_MAX) ? 'too-many' : undefined
  }
}
