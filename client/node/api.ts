// The types of `waypost/node`.

import type { Transport } from '../../protocol/node/transports.ts'
import type { Closable, ConnectOptions, On, PeerId } from '../core/index.ts'

export interface NodeOptions extends ConnectOptions {
  /** The folder for identities and their data. Default: `.waypost/identities` in the user's home. */
  readonly directory?: string
  /** The TCP port for other Node peers, on all interfaces. Default: any free port. */
  readonly port?: number
  /** Asks the router to forward that port until the client closes. `gateway` is the router's IPv4 address. Default: false. */
  readonly portMapping?: boolean | { readonly gateway: string }
  /** Set to false to open no TCP port. Default: true. */
  readonly tcp?: boolean
  /** Set to false to reach browsers by the relay only. Default: true, if `node-datachannel` is installed. */
  readonly webrtc?: boolean
}

export interface NodeStatus {
  /** `missing`: `node-datachannel` is not installed, or does not run here. Browsers are then reached by the relay. */
  readonly webrtc: 'on' | 'off' | 'missing'
  /** Undefined without TCP. */
  readonly port: number | undefined
  /** Where other Node peers try to reach this one, as `host:port`. */
  readonly addresses: readonly string[]
  /** Undefined without `portMapping`. */
  readonly mapping: MappingStatus | undefined
  /** The open direct connections. */
  readonly connections: readonly { readonly peer: PeerId; readonly transport: Transport }[]
}

export type MappingStatus =
  | { readonly state: 'asking' }
  | { readonly state: 'failed'; readonly reason: string }
  | {
      readonly state: 'mapped'
      readonly protocol: 'pcp' | 'nat-pmp' | 'upnp'
      readonly publicPort: number
      /** Milliseconds since 1970. */
      readonly expiresAt: number
      readonly renewals: number
    }

/** All sources are asked together, every 30 seconds. An address is `host:port`, or `id@host:port` to accept only that peer there. */
export interface FindPeersOptions {
  /** Finds peers on the local network. Default: true. */
  readonly mdns?: boolean
  /** Finds peers at the edge, also those that only the relay reaches. Default: true. */
  readonly edge?: boolean
  /** Publishes this peer's addresses in the DHT, and dials those of others. Default: false. */
  readonly dht?: boolean
  /** A domain with TXT records at `_waypost`, or SRV records at `_waypost._tcp`. */
  readonly dns?: string
  readonly list?: readonly string[]
  readonly sources?: readonly PeerSource[]
  /** Decides which peers may connect. Default: all that know the name. A client with a `token` needs it. */
  accept?(id: PeerId): boolean
}

/** Your own source of peers, such as a database or a contract on a blockchain. */
export interface PeerSource {
  readonly name: string
  /** Resolves to addresses. They need not be trusted. */
  find(options: { readonly signal: AbortSignal }): Promise<readonly string[]>
}

/** Pass it as `to` on a channel of the client. */
export interface NodePeer {
  readonly id: PeerId
  readonly connectionId: string
  /** The name of the source that found the peer first, or 'incoming' if the peer found us. */
  readonly source: string
}

/** Closing it stops the search. Direct links to its peers stay open until the client closes. */
export interface PeerFinder extends Closable {
  /** Connected peers that have proved their id, and that they know the name. */
  readonly peers: readonly NodePeer[]
  readonly on: On<PeerFinderEvents>
}

export interface PeerFinderEvents {
  join(peer: NodePeer): void
  leave(peer: NodePeer): void
  /** A source or one of its addresses failed. It is tried again, and the others go on. */
  problem(error: Error, info: { readonly source: string }): void
}
