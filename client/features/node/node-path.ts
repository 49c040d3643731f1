// Negotiates one direct path from a Node peer to another peer. A single offer and answer describe
// both TCP (tcp-attempt.ts) and WebRTC (rtc-connection.ts), and the path keeps whichever opens
// first.
//
//   The offerer    sends its offer. The answer starts TCP, and a little later WebRTC.
//   The answerer   sends its answer and starts TCP. The offerer's first candidate starts WebRTC.
//
// If the two ends open different transports at the same moment, both close and the core's
// negotiation starts over.

import { SerialQueue } from '../../../protocol/core/base/promises.ts'
import type { IceServer } from '../../../protocol/core/edge/bootstrap.ts'
import type { CarrierChannel } from '../../../protocol/core/link/frames.ts'
import { stunUrls } from '../../../protocol/core/webrtc/paths/nat.ts'
import {
  parseAbilities,
  parseTcpDescription,
  type Transport,
  tcpLine,
  transportsBetween,
} from '../../../protocol/features/node/addresses.ts'
import type { DirectPath, DirectPathHost, PeerId } from '../../host/index.ts'
import type { NodeConnector } from './connector.ts'
import type { FrameSocket } from './frame-socket.ts'
import { RtcConnection, type RtcLibrary } from './rtc-connection.ts'
import { TcpAttempt } from './tcp-attempt.ts'

/**
 * How long TCP is tried alone before WebRTC starts too. This leaves time for one retransmitted SYN,
 * which the kernel sends after a second.
 */
const TCP_BEFORE_WEBRTC_MS = 1_500
/** Timeout for TCP when there is no other transport to fall back on. */
const TCP_ALONE_MS = 8_000

/** The connection that has opened first. */
interface Winner {
  readonly transport: Transport
  readonly connection: FrameSocket | RtcConnection
  readonly usesTurn: boolean
}

export class NodePath implements DirectPath {
  /** The core's side of this path, which runs the negotiation machine and receives messages. */
  readonly #pathHost: DirectPathHost
  readonly #connector: NodeConnector
  readonly #isOfferer: boolean
  readonly #steps = new SerialQueue()
  #isClosed = false
  #fallbackTimer: ReturnType<typeof setTimeout> | undefined

  #iceServers: readonly IceServer[] = []
  /** Each of these two is undefined until the start, and if its transport is not tried. */
  #rtc: RtcConnection | undefined
  #tcp: TcpAttempt | undefined
  /** Undefined until a transport has opened. */
  #winner: Winner | undefined
  #hasPredictedPorts = false

  constructor(pathHost: DirectPathHost, connector: NodeConnector, offer: string | undefined) {
    this.#pathHost = pathHost
    this.#connector = connector
    this.#isOfferer = offer === undefined
    this.#enqueue(() => this.#start(offer))
  }

  get peer(): PeerId {
    return this.#pathHost.endpoint.id
  }

  /** Undefined until the path is open. */
  get transport(): Transport | undefined {
    return this.#winner?.transport
  }

  /** Tries TCP if both peers have it. After its head start, we turn to WebRTC or give up. */
  acceptAnswer(sdp: string): void {
    this.#enqueue(() => {
      const transports = transportsBetween(this.#connector.abilities, parseAbilities(sdp))
      const hasWebRtc = transports.includes('webrtc')
      const fallBack = () => (hasWebRtc ? this.#applyWebRtcAnswer(sdp) : this.#giveUpUnlessOpen())

      if (!transports.includes('tcp')) {
        return fallBack()
      }

      const headStartMs = hasWebRtc ? TCP_BEFORE_WEBRTC_MS : TCP_ALONE_MS
      this.#fallbackTimer = setTimeout(() => this.#enqueue(fallBack), headStartMs)
      this.#startTcp(sdp)
    })
  }

  addCandidate(candidate: string): void {
    this.#enqueue(() => this.#addPeerCandidate(candidate))
  }

  send(channel: CarrierChannel, bytes: Uint8Array): void {
    this.#winner?.connection.send(channel, bytes)
  }

  close(): void {
    this.#isClosed = true
    this.#connector.forgetPath(this)
    clearTimeout(this.#fallbackTimer)

    this.#tcp?.close()
    this.#winner?.connection.close()
    this.#rtc?.close()
  }

  /** Prepares the transports, and sends our offer or answer. */
  async #start(offer: string | undefined): Promise<void> {
    const pathHost = this.#pathHost
    const connector = this.#connector

    // The offerer does not know yet what the peer supports, so it offers everything that it has.
    const peerAbilities = offer === undefined ? connector.abilities : parseAbilities(offer)
    const transports = transportsBetween(connector.abilities, peerAbilities)

    const [iceServers] = await Promise.all([
      transports.includes('webrtc') ? pathHost.getIceServers() : [],
      transports.includes('tcp') ? connector.refreshPublicIp() : undefined,
    ])
    if (this.#isClosed) {
      return
    }

    this.#iceServers = iceServers

    if (transports.includes('webrtc') && connector.rtcLibrary !== undefined) {
      this.#rtc = this.#createRtc(connector.rtcLibrary)
    }

    if (transports.includes('tcp') && connector.tcpListener !== undefined) {
      this.#tcp = new TcpAttempt({
        listener: connector.tcpListener,
        isOfferer: this.#isOfferer,
        addresses: connector.addresses,
        publicIp: connector.publicIp,
        onConnected: (socket, transport) => this.#onTcpOpen(socket, transport),
      })
    }

    if (offer === undefined) {
      return pathHost.sendDescription(this.#createDescription('offer'))
    }

    this.#rtc?.setRemoteDescription('offer', offer)
    pathHost.sendDescription(this.#createDescription('answer'))
    this.#startTcp(offer)
  }

  #giveUpUnlessOpen(): void {
    if (this.#winner === undefined) {
      this.#pathHost.report('lost')
    }
  }

  #onOpen(): void {
    clearTimeout(this.#fallbackTimer)
    this.#pathHost.report('opened')

    if (this.#winner?.usesTurn) {
      this.#pathHost.report('turn')
    }
  }

  /** Runs the steps of a negotiation one at a time. If one throws, the path is broken. */
  #enqueue(step: () => unknown): void {
    void this.#steps.run(async () => {
      try {
        if (!this.#isClosed) {
          await step()
        }
      } catch (error) {
        this.#connector.host.report.failure('negotiating a direct path')(error)
        this.#pathHost.report('unsupported')
      }
    })
  }

  // ---- the two transports -----------------------------------------------------------------------

  /** Returns our offer or answer: the SDP for WebRTC, followed by one line for TCP. */
  #createDescription(type: 'offer' | 'answer'): string {
    const webrtcPart = this.#rtc?.createLocalDescription(type) ?? ''
    const tcpPart = this.#tcp ? tcpLine(this.#tcp.ownDescription) : ''
    return webrtcPart + tcpPart
  }

  #startTcp(peerSdp: string): void {
    const peer = parseTcpDescription(peerSdp)
    if (peer && !this.#isClosed) {
      this.#tcp?.start(peer, this.#connector.findKnownAddress(this.#pathHost.endpoint))
    }
  }

  /** Starts the offerer's connectivity checks, unless TCP has won by then. */
  async #applyWebRtcAnswer(answer: string): Promise<void> {
    await this.#predictPorts()

    if (this.#winner === undefined && !this.#isClosed) {
      this.#rtc?.setRemoteDescription('answer', answer)
    }
  }

  /** The peer's first candidate starts the answerer's connectivity checks. */
  async #addPeerCandidate(candidate: string): Promise<void> {
    if (!this.#isOfferer) {
      await this.#predictPorts()
    }

    this.#rtc?.addCandidate(candidate)
  }

  /**
   * Announces the ports that our NAT will probably assign next. Call this as late as possible, just
   * before our connectivity checks open those ports.
   */
  async #predictPorts(): Promise<void> {
    const isTryingWebRtc = this.#rtc !== undefined && this.#winner === undefined
    if (
      this.#hasPredictedPorts ||
      !isTryingWebRtc ||
      this.#connector.options.portPrediction === false
    ) {
      return
    }

    this.#hasPredictedPorts = true

    const candidates = await this.#connector.predictPorts(
      stunUrls(this.#iceServers),
      this.#isOfferer,
    )
    for (const candidate of candidates) {
      this.#pathHost.sendCandidate(candidate)
    }
  }

  #onTcpOpen(socket: FrameSocket, transport: Transport): void {
    socket.onClose = () => this.#pathHost.report('lost')
    socket.onFrame = (kind, bytes) => {
      if (kind === 'control' || kind === 'bulk' || kind === 'datagram') {
        this.#pathHost.onMessage(bytes)
      } else {
        socket.close()
      }
    }

    this.#rtc?.close()
    this.#winner = { transport, connection: socket, usesTurn: false }
    this.#onOpen()
  }

  #createRtc(library: RtcLibrary): RtcConnection {
    const rtc: RtcConnection = new RtcConnection(library, this.#iceServers, {
      onCandidate: this.#pathHost.sendCandidate,
      onOpen: () => {
        this.#tcp?.close()
        this.#winner = { transport: 'webrtc', connection: rtc, usesTurn: rtc.usesTurn }
        this.#onOpen()
      },
      onMessage: this.#pathHost.onMessage,
      onClose: () => this.#pathHost.report('lost'),
      onError: this.#connector.host.report.failure('using WebRTC'),
    })

    return rtc
  }
}
