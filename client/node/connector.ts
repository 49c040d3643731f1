// A *direct path* connects two peers without the edge's relay. In Node, the client's core asks this
// connector to create those paths (node-path.ts), which use TCP or WebRTC. The connector also holds
// what all paths share: the TCP listener, our addresses and the WebRTC library.

import { type Address, addressText, parseAbilities } from '../../protocol/node/addresses.ts'
import { ADDRESSES_MAX } from '../../protocol/node/limits.ts'
import { type Abilities, transportsBetween } from '../../protocol/node/transports.ts'
import type { FeatureHost } from '../core/index.ts'
import {
  type Connector,
  type DirectPathListener,
  extendCore,
  type IceServers,
} from '../core/internals.ts'
import type { NodeOptions, NodeStatus } from './api.ts'
import { interfaceHosts, PublicHost } from './local-addresses.ts'
import { NatProbe } from './nat-probe.ts'
import { NodePath } from './node-path.ts'
import { PortMapping } from './port-mapping.ts'
import { loadRtcLibrary, type RtcLibrary } from './rtc-connection.ts'
import { TcpListener } from './tcp-listener.ts'

/**
 * Maximum number of direct connections to the application's peers. Further peers are reached
 * through the relay.
 */
const NODE_CONNECTIONS_MAX = 256

export class NodeConnector implements Connector {
  readonly connectionsMax = NODE_CONNECTIONS_MAX
  readonly host: FeatureHost
  readonly options: NodeOptions
  readonly publicHost: PublicHost
  /**
   * The addresses at which `findPeers` has already reached peers, by connection id.
   * introductions.ts maintains them.
   */
  readonly dialled = new Map<string, Address>()
  /** Each path adds itself here, and removes itself when it closes. */
  readonly paths = new Set<NodePath>()
  readonly natProbe = new NatProbe()
  /** Undefined if TCP is off. */
  tcpListener: TcpListener | undefined
  /** Undefined if WebRTC is off, or its library is not installed. */
  rtcLibrary: RtcLibrary | undefined
  #mapping: PortMapping | undefined

  private constructor(host: FeatureHost, options: NodeOptions) {
    this.host = host
    this.options = options
    this.publicHost = new PublicHost(host)
    host.report.status(() => this.status)
    host.onClose(async () => {
      this.tcpListener?.close()
      await this.#mapping?.close()
    })
  }

  /** Starts the transports that the options allow, and offers them to the client's links. */
  static async open(host: FeatureHost, options: NodeOptions): Promise<NodeConnector> {
    const { relayOnly, tcp = true, webrtc = true, port = 0, portMapping } = options
    const connector = new NodeConnector(host, options)

    if (relayOnly) {
      return connector
    }

    if (webrtc) {
      connector.rtcLibrary = await loadRtcLibrary()
    }

    if (tcp) {
      connector.tcpListener = new TcpListener(host.report.dropped)
      await connector.tcpListener.listen(port)

      const gateway = typeof portMapping === 'object' ? portMapping.gateway : undefined
      if (portMapping) {
        connector.#mapping = new PortMapping(connector.tcpListener.port, gateway)
      }
    }

    if (tcp || connector.rtcLibrary) {
      extendCore(host, { connector })
    }

    return connector
  }

  get abilities(): Abilities {
    return { tcp: this.tcpListener !== undefined, webrtc: this.rtcLibrary !== undefined }
  }

  /**
   * The addresses to advertise. The public address is reachable only if the port is mapped,
   * forwarded manually, or behind a cloud provider's one-to-one NAT.
   */
  get addresses(): readonly Address[] {
    const port = this.tcpListener?.port
    if (port === undefined) {
      return []
    }

    const publicHost = this.publicHost.address
    const addresses = interfaceHosts()
      .filter((host) => host !== publicHost)
      .map((host) => ({ host, port }))

    if (publicHost) {
      const mapping = this.#mapping?.status
      const publicPort = mapping?.state === 'mapped' ? mapping.publicPort : port
      addresses.unshift({ host: publicHost, port: publicPort })
    }

    return addresses.slice(0, ADDRESSES_MAX)
  }

  get status(): NodeStatus {
    return {
      webrtc: this.#webrtcState,
      port: this.tcpListener?.port,
      addresses: this.addresses.map(addressText),
      mapping: this.#mapping?.status,
      portStep: this.natProbe.portStep,
      // A path has a transport only once it is open.
      connections: [...this.paths].flatMap(({ listener, transport }) =>
        transport ? [{ peer: listener.endpoint.id, transport }] : [],
      ),
    }
  }

  get #webrtcState(): NodeStatus['webrtc'] {
    if (this.rtcLibrary !== undefined) {
      return 'on'
    }

    const isTurnedOff = this.options.relayOnly || this.options.webrtc === false
    return isTurnedOff ? 'off' : 'missing'
  }

  /** Returns true if we have a direct transport in common with the offer's sender. */
  accepts(offer: string): boolean {
    const [best] = transportsBetween(this.abilities, parseAbilities(offer))
    return best !== 'relay'
  }

  detectNat(stunUrls: readonly string[]) {
    return this.natProbe.detect(stunUrls)
  }

  create(id: number, servers: IceServers, listener: DirectPathListener): NodePath {
    return new NodePath(id, servers, listener, this)
  }
}
