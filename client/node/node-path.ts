// One direct connection (a *path*) from a Node peer to another peer, over TCP (tcp-attempt.ts) or
// WebRTC (rtc-connection.ts). A single offer and answer describe both transports. TCP gets a head
// start, and the first transport to open is used. If the two ends happen to open different
// transports at the same moment, both close and negotiation starts over.
//
// The core's negotiation machine calls the public methods, and learns the results from `#dispatch`.

import { SerialQueue } from '../../protocol/core/base/promises.ts'
import type { PathChannel } from '../../protocol/core/link/machine.ts'
import { parseFingerprint } from '../../protocol/core/session/key-exchange/dtls-fingerprint.ts'
import type { Ends } from '../../protocol/core/webrtc/negotiation/binding.ts'
import type { NegotiationInput } from '../../protocol/core/webrtc/negotiation/types.ts'
import { stunUrls } from '../../protocol/core/webrtc/paths/nat.ts'
import type { Address } from '../../protocol/node/addresses.ts'
import { parseAbilities, parseTcpDescription, tcpLine } from '../../protocol/node/addresses.ts'
import {
  type Abilities,
  type Transport,
  transportsBetween,
} from '../../protocol/node/transports.ts'
import type { Endpoint, FeatureHost, PeerId } from '../core/index.ts'
import type { DirectPath, DirectPathHost, IceServers } from '../core/internals.ts'
import type { NodeOptions } from './api.ts'
import type { FrameSocket } from './frame-socket.ts'
import type { PublicHost } from './local-addresses.ts'
import type { NatProbe } from './nat-probe.ts'
import { RtcConnection, type RtcLibrary } from './rtc-connection.ts'
import { TcpAttempt } from './tcp-attempt.ts'
import type { TcpListener } from './tcp-listener.ts'

/**
 * How long TCP is tried alone before WebRTC starts too. This leaves time for one retransmitted SYN,
 * which the kernel sends after a second.
 */
const TCP_BEFORE_WEBRTC_MS = 1_500
/** Timeout for TCP when there is no other transport to fall back on. */
const TCP_ALONE_MS = 8_000

/** What all paths of a client share. connector.ts provides it. */
export interface PathOwner {
  readonly host: FeatureHost
  readonly abilities: Abilities
  readonly tcpListener: TcpListener | undefined
  readonly rtcLibrary: RtcLibrary | undefined
  readonly publicHost: PublicHost
  readonly natProbe: NatProbe
  readonly options: NodeOptions
  readonly addresses: readonly Address[]
  /** Returns an address at which we have already reached the endpoint. */
  findKnownAddress(endpoint: Endpoint): Address | undefined
  forgetPath(path: NodePath): void
}

type Role = 'offerer' | 'answerer'

/** The connection that has opened first, and that carries the link from then on. */
interface Winner {
  readonly transport: Transport
  readonly connection: FrameSocket | RtcConnection
  readonly usesTurn: boolean
}

export class NodePath implements DirectPath {
  readonly #listener: DirectPathHost
  readonly #id: number
  readonly #owner: PathOwner
  readonly #servers: IceServers
  #tcpAttempt: TcpAttempt | undefined
  #rtc: RtcConnection | undefined
  #winner: Winner | undefined
  #ownSdp: string | undefined
  #peerSdp: string | undefined
  /** Undefined until we make an offer or receive one. */
  #role: Role | undefined
  #hasPredicted = false
  readonly #steps = new SerialQueue()
  #fallbackTimer: ReturnType<typeof setTimeout> | undefined
  #isClosed = false

  constructor(id: number, servers: IceServers, listener: DirectPathHost, owner: PathOwner) {
    this.#id = id
    this.#servers = servers
    this.#listener = listener
    this.#owner = owner
  }

  get peer(): PeerId {
    return this.#listener.endpoint.id
  }

  /** Undefined until the path is open. */
  get transport(): Transport | undefined {
    return this.#winner?.transport
  }

  get usesTurn(): boolean {
    return this.#winner?.usesTurn === true
  }

  /**
   * None of these transports supports an ICE restart, so restarts are ignored. If the connection
   * stays silent, the negotiation machine replaces it with a new one.
   */
  makeOffer(round: number, restart: boolean): void {
    if (restart) {
      return
    }

    this.#start('offerer', this.#owner.abilities, () => this.#describe('offer', round))
  }

  /**
   * A second offer is a browser's ICE restart. We abandon the path, so that it is replaced by a new
   * connection.
   */
  acceptOffer(round: number, sdp: string): void {
    if (this.#role !== undefined) {
      return this.giveUp()
    }

    this.#peerSdp = sdp
    this.#start('answerer', parseAbilities(sdp), () => {
      // The core may call off an attempt that is unlikely to get through the two NATs.
      if (this.#listener.tryToSkip()) {
        return
      }

      this.#rtc?.accept('offer', sdp)
      this.#describe('answer', round)
      this.#startTcp(sdp)
    })
  }

  /** Tries TCP if both peers have it. After its head start, we turn to WebRTC or give up. */
  acceptAnswer(sdp: string): void {
    this.#enqueue(() => {
      const isAlreadyAnswered = this.#peerSdp !== undefined
      if (isAlreadyAnswered) {
        return
      }

      this.#peerSdp = sdp
      const transports = transportsBetween(this.#owner.abilities, parseAbilities(sdp))
      const hasWebRtc = transports.includes('webrtc')
      const fallBack = () => (hasWebRtc ? this.#startWebRtc(sdp) : this.#giveUpUnlessOpen())

      if (!transports.includes('tcp')) {
        return fallBack()
      }

      const headStartMs = hasWebRtc ? TCP_BEFORE_WEBRTC_MS : TCP_ALONE_MS
      this.#fallbackTimer = setTimeout(() => this.#enqueue(fallBack), headStartMs)
      this.#startTcp(sdp)
    })
  }

  addCandidates(candidates: readonly string[]): void {
    this.#enqueue(async () => {
      // The answerer's connectivity checks begin with these candidates.
      if (this.#role !== 'offerer') {
        await this.#predictPorts()
      }

      this.#rtc?.addCandidates(candidates)
    })
  }

  /** Returns what identifies both ends: the DTLS fingerprints for WebRTC, or the tokens for TCP. */
  readEnds(): Ends | undefined {
    if (this.transport !== 'webrtc') {
      return this.#tcpAttempt?.ends
    }

    const ours = parseFingerprint(this.#ownSdp ?? '')
    const theirs = parseFingerprint(this.#peerSdp ?? '')
    return ours && theirs && { ours, theirs }
  }

  send(channel: PathChannel, bytes: Uint8Array): void {
    this.#winner?.connection.send(channel, bytes)
  }

  giveUp(): void {
    this.#dispatch({ kind: 'channelsClosed', connection: this.#id })
  }

  close(): void {
    this.#isClosed = true
    this.#owner.forgetPath(this)
    clearTimeout(this.#fallbackTimer)

    for (const part of [this.#tcpAttempt, this.#winner?.connection, this.#rtc]) {
      part?.close()
    }
  }

  /** Prepares the transports that a peer with these abilities can use, then calls `onReady`. */
  #start(role: Role, peerAbilities: Abilities, onReady: () => void): void {
    const { abilities, tcpListener, rtcLibrary, publicHost } = this.#owner
    const transports = transportsBetween(abilities, peerAbilities)
    const hasTcp = transports.includes('tcp')
    const hasWebRtc = transports.includes('webrtc')
    this.#role = role

    // The description needs our public address for TCP, and the ICE servers for WebRTC.
    this.#enqueue(() =>
      Promise.all([
        hasTcp ? publicHost.refresh() : undefined,
        hasWebRtc ? this.#servers.ready('link') : undefined,
      ]),
    )

    this.#enqueue(() => {
      if (hasWebRtc && rtcLibrary) {
        this.#rtc = this.#makeRtc(rtcLibrary)
      }

      if (hasTcp && tcpListener) {
        this.#tcpAttempt = new TcpAttempt({
          listener: tcpListener,
          isOfferer: role === 'offerer',
          addresses: this.#owner.addresses,
          publicHost: publicHost.address,
          onConnected: (socket, transport) => this.#useSocket(socket, transport),
        })
      }

      onReady()
    })
  }

  /** Sends our offer or answer: the SDP for WebRTC, followed by one line for TCP. */
  #describe(type: 'offer' | 'answer', round: number): void {
    const webrtcPart = this.#rtc?.describe(type) ?? ''
    const tcpPart = this.#tcpAttempt ? tcpLine(this.#tcpAttempt.ownDescription) : ''
    this.#ownSdp = webrtcPart + tcpPart

    this.#dispatch({
      kind: 'localDescription',
      connection: this.#id,
      type,
      round,
      sdp: this.#ownSdp,
    })
  }

  /**
   * Announces the ports that our NAT will probably assign next. This happens as late as possible,
   * just before our connectivity checks open those ports. The offerer's checks start when it
   * applies the answer, and the answerer's when the first candidates arrive.
   */
  async #predictPorts(): Promise<void> {
    const { natProbe, options } = this.#owner
    const isTryingWebRtc = this.#rtc !== undefined && this.transport === undefined
    if (this.#hasPredicted || !isTryingWebRtc || options.portPrediction === false) {
      return
    }

    this.#hasPredicted = true

    const isOfferer = this.#role === 'offerer'
    const candidates = await natProbe.predict(stunUrls(this.#servers.forLinks()), isOfferer)
    for (const candidate of candidates) {
      this.#dispatch({ kind: 'candidate', connection: this.#id, candidate })
    }
  }

  /**
   * Starts WebRTC on the offerer's side, unless TCP has opened meanwhile. Applying the answer is
   * what starts the ICE checks, so we delay it until now.
   */
  async #startWebRtc(answer: string): Promise<void> {
    await this.#predictPorts()

    if (this.transport === undefined && !this.#isClosed) {
      this.#rtc?.accept('answer', answer)
    }
  }

  #giveUpUnlessOpen(): void {
    if (this.transport === undefined) {
      this.giveUp()
    }
  }

  #startTcp(peerSdp: string): void {
    const peer = parseTcpDescription(peerSdp)
    if (peer && !this.#isClosed) {
      this.#tcpAttempt?.start(peer, this.#owner.findKnownAddress(this.#listener.endpoint))
    }
  }

  /** TCP has won, so the link's channels use this socket, and WebRTC is abandoned. */
  #useSocket(socket: FrameSocket, transport: Transport): void {
    socket.onClose = () => this.giveUp()
    socket.onFrame = (kind, bytes) => {
      if (kind === 'control' || kind === 'bulk' || kind === 'datagram') {
        this.#listener.onMessage(kind, bytes)
      } else {
        socket.close()
      }
    }

    this.#rtc?.close()
    this.#onOpen({ transport, connection: socket, usesTurn: false })
  }

  #makeRtc(library: RtcLibrary): RtcConnection {
    const rtc: RtcConnection = new RtcConnection(
      library,
      this.#servers.forLinks(this.#listener.getTurnServer()),
      {
        onCandidate: (candidate) =>
          this.#dispatch({ kind: 'candidate', connection: this.#id, candidate }),
        onOpen: () => {
          this.#tcpAttempt?.close()
          this.#onOpen({ transport: 'webrtc', connection: rtc, usesTurn: rtc.usesTurn })
        },
        onMessage: (channel, bytes) => this.#listener.onMessage(channel, bytes),
        onClose: () => this.giveUp(),
        onError: this.#owner.host.report.failure('sending over WebRTC'),
      },
    )

    return rtc
  }

  #onOpen(winner: Winner): void {
    this.#winner = winner
    clearTimeout(this.#fallbackTimer)
    this.#dispatch({ kind: 'channelsOpen', connection: this.#id })
  }

  /** Runs the steps of a negotiation one at a time. If one throws, the path is broken. */
  #enqueue(step: () => unknown): void {
    void this.#steps.run(async () => {
      try {
        if (!this.#isClosed) {
          await step()
        }
      } catch (error) {
        this.#owner.host.report.failure('negotiating a direct path')(error)
        this.#dispatch({ kind: 'platformFailed', connection: this.#id })
      }
    })
  }

  #dispatch(input: NegotiationInput): void {
    if (!this.#isClosed) {
      this.#listener.dispatch(input)
    }
  }
}
