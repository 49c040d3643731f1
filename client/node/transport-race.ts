// Tries TCP (tcp-attempt.ts) and WebRTC (rtc-connection.ts) towards one peer, and keeps whichever
// opens first. node-path.ts exchanges the offer and the answer, and decides when each one starts.

import type { IceServer } from '../../protocol/core/edge/bootstrap.ts'
import type { CarrierChannel } from '../../protocol/core/link/frames.ts'
import { stunUrls } from '../../protocol/core/webrtc/paths/nat.ts'
import { type Address, parseTcpDescription, tcpLine } from '../../protocol/node/addresses.ts'
import type { Transport } from '../../protocol/node/transports.ts'
import type { Endpoint, FeatureHost } from '../core/index.ts'
import type { DirectPathHost } from '../core/internals.ts'
import type { NodeOptions } from './api.ts'
import type { FrameSocket } from './frame-socket.ts'
import type { NatProbe } from './nat-probe.ts'
import type { PublicIp } from './public-ip.ts'
import { RtcConnection, type RtcLibrary } from './rtc-connection.ts'
import { TcpAttempt } from './tcp-attempt.ts'
import type { TcpListener } from './tcp-listener.ts'

/** What a race needs from the client's connector (connector.ts), which all paths share. */
export interface RaceConnector {
  readonly host: FeatureHost
  readonly tcpListener: TcpListener | undefined
  readonly rtcLibrary: RtcLibrary | undefined
  readonly publicIp: PublicIp
  readonly natProbe: NatProbe
  readonly options: NodeOptions
  readonly addresses: readonly Address[]
  /** Returns an address at which we have already reached the endpoint. */
  findKnownAddress(endpoint: Endpoint): Address | undefined
}

export type Role = 'offerer' | 'answerer'

interface RaceOptions {
  readonly role: Role
  /** The transports to try. */
  readonly transports: readonly Transport[]
  readonly connector: RaceConnector
  readonly iceServers: readonly IceServer[]
  /** The core's side of the path, which knows the peer and receives its messages. */
  readonly pathHost: DirectPathHost
  onOpen(): void
}

/** The connection that has opened first. */
interface Winner {
  readonly transport: Transport
  readonly connection: FrameSocket | RtcConnection
  readonly usesTurn: boolean
}

export class TransportRace {
  readonly #options: RaceOptions
  /** Each of these two is undefined if its transport is not tried. */
  readonly #rtc: RtcConnection | undefined
  readonly #tcp: TcpAttempt | undefined
  #winner: Winner | undefined
  #hasPredictedPorts = false
  #isClosed = false

  constructor(options: RaceOptions) {
    const { transports, connector } = options
    this.#options = options

    if (transports.includes('webrtc') && connector.rtcLibrary !== undefined) {
      this.#rtc = this.#createRtc(connector.rtcLibrary)
    }

    if (transports.includes('tcp') && connector.tcpListener !== undefined) {
      this.#tcp = new TcpAttempt({
        listener: connector.tcpListener,
        isOfferer: options.role === 'offerer',
        addresses: connector.addresses,
        publicIp: connector.publicIp.current,
        onConnected: (socket, transport) => this.#onTcpOpen(socket, transport),
      })
    }
  }

  /** Undefined until a transport has opened. */
  get winner(): Winner | undefined {
    return this.#winner
  }

  /** Returns our offer or answer: the SDP for WebRTC, followed by one line for TCP. */
  createDescription(type: 'offer' | 'answer'): string {
    const webrtcPart = this.#rtc?.createLocalDescription(type) ?? ''
    const tcpPart = this.#tcp ? tcpLine(this.#tcp.ownDescription) : ''
    return webrtcPart + tcpPart
  }

  startTcp(peerSdp: string): void {
    const { connector, pathHost } = this.#options
    const peer = parseTcpDescription(peerSdp)
    if (peer && !this.#isClosed) {
      this.#tcp?.start(peer, connector.findKnownAddress(pathHost.endpoint))
    }
  }

  applyWebRtcOffer(offer: string): void {
    this.#rtc?.setRemoteDescription('offer', offer)
  }

  /** Starts the offerer's connectivity checks, unless TCP has won by then. */
  async applyWebRtcAnswer(answer: string): Promise<void> {
    await this.#predictPorts()

    if (this.#winner === undefined && !this.#isClosed) {
      this.#rtc?.setRemoteDescription('answer', answer)
    }
  }

  /** The peer's first candidate starts the answerer's connectivity checks. */
  async addCandidate(candidate: string): Promise<void> {
    if (this.#options.role === 'answerer') {
      await this.#predictPorts()
    }

    this.#rtc?.addCandidate(candidate)
  }

  send(channel: CarrierChannel, bytes: Uint8Array): void {
    this.#winner?.connection.send(channel, bytes)
  }

  close(): void {
    this.#isClosed = true
    this.#tcp?.close()
    this.#winner?.connection.close()
    this.#rtc?.close()
  }

  /**
   * Announces the ports that our NAT will probably assign next. Call this as late as possible, just
   * before our connectivity checks open those ports.
   */
  async #predictPorts(): Promise<void> {
    const { role, connector, iceServers, pathHost } = this.#options
    const isTryingWebRtc = this.#rtc !== undefined && this.#winner === undefined
    if (this.#hasPredictedPorts || !isTryingWebRtc || connector.options.portPrediction === false) {
      return
    }

    this.#hasPredictedPorts = true

    const isOfferer = role === 'offerer'
    const candidates = await connector.natProbe.predict(stunUrls(iceServers), isOfferer)
    for (const candidate of candidates) {
      pathHost.sendCandidate(candidate)
    }
  }

  #onTcpOpen(socket: FrameSocket, transport: Transport): void {
    const { pathHost, onOpen } = this.#options

    socket.onClose = () => pathHost.report('lost')
    socket.onFrame = (kind, bytes) => {
      if (kind === 'control' || kind === 'bulk' || kind === 'datagram') {
        pathHost.onMessage(bytes)
      } else {
        socket.close()
      }
    }

    this.#rtc?.close()
    this.#winner = { transport, connection: socket, usesTurn: false }
    onOpen()
  }

  #createRtc(library: RtcLibrary): RtcConnection {
    const { connector, iceServers, pathHost, onOpen } = this.#options

    const rtc: RtcConnection = new RtcConnection(library, iceServers, {
      onCandidate: pathHost.sendCandidate,
      onOpen: () => {
        this.#tcp?.close()
        this.#winner = { transport: 'webrtc', connection: rtc, usesTurn: rtc.usesTurn }
        onOpen()
      },
      onMessage: pathHost.onMessage,
      onClose: () => pathHost.report('lost'),
      onError: connector.host.report.failure('using WebRTC'),
    })

    return rtc
  }
}
