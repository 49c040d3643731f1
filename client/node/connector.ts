// A *direct path* connects two peers without the edge's relay. In Node, the client's core asks this
// connector to create those paths (node-path.ts), which use TCP or WebRTC. The connector also holds
// what all paths share: the TCP listener, our addresses and the WebRTC library.

import { type Address, addressText, parseAbilities } from '../../protocol/node/addresses.ts'
import { ADDRESSES_MAX } from '../../protocol/node/limits.ts'
import { type Abilities, transportsBetween } from '../../protocol/node/transports.ts'
import type { Endpoint, FeatureHost } from '../core/index.ts'
import { type Connector, type DirectPathHost, extendCore } from '../core/internals.ts'
import type { NodeOptions, NodeStatus } from './api.ts'
import { interfaceHosts } from './local-addresses.ts'
import { NatProbe } from './nat-probe.ts'
import { NodePath } from './node-path.ts'
import { PortMapping } from './port-mapping.ts'
import { PublicIp } from './public-ip.ts'
import { loadRtcLibrary, type RtcLibrary } from './rtc-connection.ts'
import { TcpListener } from './tcp-listener.ts'

/**
 * Maximum number of direct connections to the application's peers. Further peers are reached
 * through the relay.
 */
const NODE_CONNECTIONS_MAX = 256

interface Transports {
  /** Undefined if TCP is off. */
  readonly tcpListener: TcpListener | undefined
  /** Undefined if WebRTC is off, or its library is not installed. */
  readonly rtcLibrary: RtcLibrary | undefined
}

export class NodeConnector implements Connector, Transports {
  readonly connectionsMax = NODE_CONNECTIONS_MAX
  readonly host: FeatureHost
  readonly options: NodeOptions
  /** Learns our public IP address from the edge. */
  readonly publicIp: PublicIp
  readonly natProbe = new NatProbe()
  readonly tcpListener: TcpListener | undefined
  readonly rtcLibrary: RtcLibrary | undefined
  readonly #mapping: PortMapping | undefined
  readonly #paths = new Set<NodePath>()
  /** The addresses at which peer discovery (finder.ts) has reached peers, by connection id. */
  readonly #knownAddresses = new Map<string, Address>()

  private constructor(host: FeatureHost, options: NodeOptions, transports: Transports) {
    this.host = host
    this.options = options
    this.publicIp = new PublicIp(host)
    this.tcpListener = transports.tcpListener
    this.rtcLibrary = transports.rtcLibrary

    const { portMapping } = options
    if (portMapping && this.tcpListener !== undefined) {
      const gateway = portMapping === true ? undefined : portMapping.gateway
      this.#mapping = new PortMapping(this.tcpListener.port, gateway)
    }

    host.report.status(() => this.status)
    host.onClose(async () => {
      this.tcpListener?.close()
      await this.#mapping?.close()
    })
  }

  /** Starts the transports that the options allow, and offers them to the client's links. */
  static async open(host: FeatureHost, options: NodeOptions): Promise<NodeConnector> {
    const { relayOnly, tcp = true, webrtc = true, port = 0 } = options
    const onLoadError = host.report.failure('loading the WebRTC library')
    const rtcLibrary = webrtc && !relayOnly ? await loadRtcLibrary(onLoadError) : undefined
    const tcpListener =
      tcp && !relayOnly ? await TcpListener.open(port, host.report.dropped) : undefined

    const connector = new NodeConnector(host, options, { tcpListener, rtcLibrary })
    if (tcpListener !== undefined || rtcLibrary !== undefined) {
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

    const publicIp = this.publicIp.current
    const addresses = interfaceHosts()
      .filter((ip) => ip !== publicIp)
      .map((ip) => ({ host: ip, port }))

    if (publicIp) {
      const mapping = this.#mapping?.status
      const publicPort = mapping?.state === 'mapped' ? mapping.publicPort : port
      addresses.unshift({ host: publicIp, port: publicPort })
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
      connections: [...this.#paths].flatMap(({ peer, transport }) =>
        transport ? [{ peer, transport }] : [],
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

  // ---- called by the core

  /** Returns true if we have a direct transport in common with the offer's sender. */
  accepts(offer: string): boolean {
    const common = transportsBetween(this.abilities, parseAbilities(offer))
    return common.some((transport) => transport !== 'relay')
  }

  detectNat(stunUrls: readonly string[]) {
    return this.natProbe.detect(stunUrls)
  }

  create(pathHost: DirectPathHost, offer: string | undefined): NodePath {
    const path = new NodePath(pathHost, this, offer)
    this.#paths.add(path)
    return path
  }

  // ---- called by the paths

  forgetPath(path: NodePath): void {
    this.#paths.delete(path)
  }

  findKnownAddress({ connectionId }: Endpoint): Address | undefined {
    return this.#knownAddresses.get(connectionId)
  }

  // ---- called by peer discovery

  /** Records where we have reached an endpoint, so that a path to it dials that address too. */
  rememberAddress({ connectionId }: Endpoint, address: Address): void {
    this.#knownAddresses.set(connectionId, address)
  }

  forgetAddress({ connectionId }: Endpoint): void {
    this.#knownAddresses.delete(connectionId)
  }
}
