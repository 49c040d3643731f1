// In Node, the client's core asks this connector to create its direct paths (node-path.ts), which
// use TCP or WebRTC. The connector also holds what all paths share: the TCP listener, our
// addresses, what we know about our NAT, and the WebRTC library.

import { setTimeout as sleep } from 'node:timers/promises'
import { withDeadline } from '../../../protocol/core/base/promises.ts'
import type { NatType } from '../../../protocol/core/webrtc/paths/nat.ts'
import {
  type Abilities,
  type Address,
  addressText,
  parseAbilities,
  transportsBetween,
} from '../../../protocol/features/node/addresses.ts'
import { ADDRESSES_MAX } from '../../../protocol/features/node/limits.ts'
import {
  findPortStep,
  predictedCandidates,
} from '../../../protocol/features/node/port-prediction.ts'
import {
  type Connector,
  type DirectPathHost,
  type Endpoint,
  extendCore,
  type FeatureHost,
  type NatObservation,
  nowMs,
  observeNat,
} from '../../host/index.ts'
import type { NodeOptions, NodeStatus } from './api.ts'
import { interfaceHosts, mayDial } from './local-addresses.ts'
import { NodePath } from './node-path.ts'
import { PortMapping } from './port-mapping.ts'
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

const ADDRESS_CACHE_MS = 60_000
/** How long a connection attempt waits for the edge to report our address. */
const ADDRESS_TIMEOUT_MS = 2_000

/**
 * ICE waits at most this long for a prediction, which leaves time to repeat a lost STUN request
 * once.
 */
const PREDICTION_TIMEOUT_MS = 1_000

export class NodeConnector implements Connector, Transports {
  readonly connectionsMax = NODE_CONNECTIONS_MAX
  readonly host: FeatureHost
  readonly options: NodeOptions
  readonly tcpListener: TcpListener | undefined
  readonly rtcLibrary: RtcLibrary | undefined
  readonly #mapping: PortMapping | undefined
  readonly #paths = new Set<NodePath>()
  /** The addresses at which peer discovery (finder.ts) has reached peers, by connection id. */
  readonly #knownAddresses = new Map<string, Address>()
  #ipRequest: Promise<void> = Promise.resolve()
  #ipValidUntilMs = 0
  #publicIp: string | undefined
  /** The result of the last `detectNat`. */
  #natObservation: NatObservation | undefined

  private constructor(host: FeatureHost, options: NodeOptions, transports: Transports) {
    this.host = host
    this.options = options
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

    const publicIp = this.#publicIp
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
      portStep: this.#portStep,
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

  // ---- our public IP address --------------------------------------------------------------------

  /** The address that the edge last reported. Behind a NAT, we have no other way to learn it. */
  get publicIp(): string | undefined {
    return this.#publicIp
  }

  /** Requests our address from the edge, unless the cached one is still fresh. Never rejects. */
  async refreshPublicIp(): Promise<void> {
    if (nowMs() >= this.#ipValidUntilMs) {
      this.#ipValidUntilMs = nowMs() + ADDRESS_CACHE_MS

      const fetched = this.#fetchPublicIp().catch(
        this.host.report.failure('requesting our public address'),
      )
      const timedOut = sleep(ADDRESS_TIMEOUT_MS, undefined, { ref: false })
      this.#ipRequest = Promise.race([fetched, timedOut])
    }

    await this.#ipRequest
  }

  async #fetchPublicIp(): Promise<void> {
    const response = await this.host.edge.fetch('v1/address', {
      isBackground: true,
      signal: this.host.signal,
    })
    const { address } = await response.json()

    // An address that no peer may dial is not worth advertising. The port is arbitrary.
    if (typeof address === 'string' && mayDial({ host: address, port: 443 })) {
      this.#publicIp = address
    }
  }

  // ---- our NAT, whose ports may be predictable (protocol/features/node/port-prediction.ts) ------

  /** The distance between the ports that the NAT assigns, or undefined if they have no pattern. */
  get #portStep(): number | undefined {
    const publicAddresses = this.#natObservation?.mapped ?? []
    return findPortStep(publicAddresses)
  }

  /**
   * Asks the STUN servers for the NAT's type. Rejects if the type stays unknown and a server's name
   * could not be resolved.
   */
  async detectNat(stunUrls: readonly string[]): Promise<NatType> {
    this.#natObservation = await observeNat(stunUrls)

    const { nat, lookupErrors } = this.#natObservation
    if (nat === 'unknown' && lookupErrors.length > 0) {
      throw lookupErrors[0]
    }

    return nat
  }

  /**
   * Resolves to ICE candidates for the ports that our NAT will probably assign next, or to none if
   * they cannot be predicted. The two peers must try the ports in different orders, and
   * `isOfferer` selects ours.
   */
  async predictPorts(stunUrls: readonly string[], isOfferer: boolean): Promise<string[]> {
    if (stunUrls.length === 0 || !this.#isWorthPredicting()) {
      return []
    }

    // Every connection from our network uses up a port, so we need a fresh observation.
    const observed = await withDeadline(
      observeNat(stunUrls),
      PREDICTION_TIMEOUT_MS,
      () => undefined,
    )

    const publicAddresses = observed?.mapped ?? []
    return predictedCandidates(publicAddresses, isOfferer)
  }

  #isWorthPredicting(): boolean {
    // Until we know the NAT, it may be symmetric.
    if (this.#natObservation === undefined) {
      return true
    }

    return this.#natObservation.nat === 'symmetric' || this.#portStep !== undefined
  }
}
