// The types of `waypost/node`.

import type { Transport } from '../../../protocol/features/node/addresses.ts'
import type { ClientOptions, Closable, On, PeerId } from '../../host/index.ts'

/** The options of `createClient()` in Node, in addition to those that browsers have. */
export interface NodeOptions extends ClientOptions {
  /**
   * The folder for identities and their data. Default: `.waypost/identities` in the user's home
   * directory.
   */
  readonly directory?: string
  /**
   * The TCP port on which to listen for other Node peers, on all interfaces. Default: any free
   * port.
   */
  readonly port?: number
  /**
   * Asks the router to forward the TCP port until the client closes. `gateway` is the router's IPv4
   * address. Default: false.
   */
  readonly portMapping?: boolean | { readonly gateway: string }
  /**
   * Set to false to announce no predicted ports behind a symmetric NAT that assigns them in a
   * regular pattern. Default: true.
   */
  readonly portPrediction?: boolean
  /** Set to false to open no TCP port. Default: true. */
  readonly tcp?: boolean
  /**
   * Set to false to reach browsers only through the relay. Default: true if `node-datachannel` is
   * installed.
   */
  readonly webrtc?: boolean
}

/** The result of `nodeStatus()`. */
export interface NodeStatus {
  /**
   * `missing` means that `node-datachannel` is not installed or does not run on this system, so
   * browsers are reached through the relay.
   */
  readonly webrtc: 'on' | 'off' | 'missing'
  /** The TCP port in use, or undefined if TCP is off. */
  readonly port: number | undefined
  /** The addresses at which other Node peers try to reach this peer, as `host:port`. */
  readonly addresses: readonly string[]
  /** The state of the port mapping, or undefined if `portMapping` is off. */
  readonly mapping: MappingStatus | undefined
  /**
   * The step between the ports that a symmetric NAT assigns, such as 1. Undefined unless such a
   * pattern has been detected.
   */
  readonly portStep: number | undefined
  /** The open direct connections. */
  readonly connections: readonly { readonly peer: PeerId; readonly transport: Transport }[]
}

/** The state of the request that asks the router to forward this peer's TCP port. */
export type MappingStatus =
  | { readonly state: 'requesting' }
  | { readonly state: 'failed'; readonly reason: string }
  | {
      readonly state: 'mapped'
      readonly protocol: 'pcp' | 'nat-pmp' | 'upnp'
      readonly publicPort: number
      /** When the mapping expires, in milliseconds since 1970. */
      readonly expiresAt: number
      readonly renewals: number
    }

/**
 * Chooses where to look for peers. All sources are queried in parallel every 30 seconds. An address
 * is written as `host:port`, or as `id@host:port` to accept only that peer.
 */
export interface FindPeersOptions {
  /** Finds peers on the local network. Default: true. */
  readonly mdns?: boolean
  /**
   * Finds peers through the edge, including those that can only be reached through the relay.
   * Default: true.
   */
  readonly edge?: boolean
  /**
   * Publishes this peer's addresses in the DHT, and dials the addresses that other peers have
   * published. Default: false.
   */
  readonly dht?: boolean
  /** A domain with TXT records at `_waypost`, or SRV records at `_waypost._tcp`. */
  readonly dns?: string
  readonly list?: readonly string[]
  readonly sources?: readonly PeerSource[]
  /**
   * Decides which peers may connect. By default, any peer that knows the group's name is accepted.
   * Required if the client has a `token`.
   */
  accept?(id: PeerId): boolean
}

/** Your own source of peers, such as a database or a contract on a blockchain. */
export interface PeerSource {
  readonly name: string
  /**
   * Resolves to a list of addresses. The source does not have to be trustworthy, because every peer
   * that it lists is verified.
   */
  find(options: { readonly signal: AbortSignal }): Promise<readonly string[]>
}

/**
 * A peer that a finder has found. Pass it as the `to` option when sending on one of the client's
 * channels.
 */
export interface NodePeer {
  readonly id: PeerId
  readonly connectionId: string
  /**
   * The name of the source that found the peer first, or 'incoming' if the peer made the contact.
   */
  readonly source: string
}

/**
 * A running search for peers. Closing it stops the search, but direct links to the peers that it
 * found stay open until the client closes.
 */
export interface PeerFinder extends Closable {
  /** The connected peers that have proved their id and their knowledge of the group's name. */
  readonly peers: readonly NodePeer[]
  readonly on: On<PeerFinderEvents>
}

/** The events of a `PeerFinder`. */
export interface PeerFinderEvents {
  /** A peer was found, and is now connected. */
  join(peer: NodePeer): void
  /** A peer that was found is no longer connected. */
  leave(peer: NodePeer): void
  /**
   * A source or one of its addresses failed. It will be retried, and other sources are not
   * affected.
   */
  problem(error: Error, info: { readonly source: string }): void
}
