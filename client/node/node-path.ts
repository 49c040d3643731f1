// Negotiates one direct connection (a *path*) from a Node peer to another peer. A single offer and
// answer describe both TCP and WebRTC, and transport-race.ts uses the first of them to open.
//
//   The offerer    sends its offer. The answer starts TCP, and a little later WebRTC.
//   The answerer   sends its answer and starts TCP. The offerer's first candidate starts WebRTC.
//
// If the two ends open different transports at the same moment, both close and the core's
// negotiation starts over.

import { SerialQueue } from '../../protocol/core/base/promises.ts'
import type { CarrierChannel } from '../../protocol/core/link/frames.ts'
import { parseAbilities } from '../../protocol/node/addresses.ts'
import {
  type Abilities,
  type Transport,
  transportsBetween,
} from '../../protocol/node/transports.ts'
import type { PeerId } from '../core/index.ts'
import type { DirectPath, DirectPathHost } from '../core/internals.ts'
import { type RaceConnector, TransportRace } from './transport-race.ts'

/**
 * How long TCP is tried alone before WebRTC starts too. This leaves time for one retransmitted SYN,
 * which the kernel sends after a second.
 */
const TCP_BEFORE_WEBRTC_MS = 1_500
/** Timeout for TCP when there is no other transport to fall back on. */
const TCP_ALONE_MS = 8_000

/** What a path needs from the client's connector (connector.ts). */
export interface PathConnector extends RaceConnector {
  readonly abilities: Abilities
  forgetPath(path: NodePath): void
}

export class NodePath implements DirectPath {
  /** The core's side of this path, which runs the negotiation machine and receives messages. */
  readonly #pathHost: DirectPathHost
  readonly #connector: PathConnector
  readonly #steps = new SerialQueue()
  #isClosed = false
  /** Created shortly after the start, once we know what to put into our offer or answer. */
  #race: TransportRace | undefined
  #fallbackTimer: ReturnType<typeof setTimeout> | undefined

  constructor(pathHost: DirectPathHost, connector: PathConnector, offer: string | undefined) {
    this.#pathHost = pathHost
    this.#connector = connector
    this.#enqueue(() => this.#start(offer))
  }

  get peer(): PeerId {
    return this.#pathHost.endpoint.id
  }

  /** Undefined until the path is open. */
  get transport(): Transport | undefined {
    return this.#race?.winner?.transport
  }

  /** Tries TCP if both peers have it. After its head start, we turn to WebRTC or give up. */
  acceptAnswer(sdp: string): void {
    this.#enqueue(() => {
      const transports = transportsBetween(this.#connector.abilities, parseAbilities(sdp))
      const hasWebRtc = transports.includes('webrtc')
      const fallBack = () =>
        hasWebRtc ? this.#race?.applyWebRtcAnswer(sdp) : this.#giveUpUnlessOpen()

      if (!transports.includes('tcp')) {
        return fallBack()
      }

      const headStartMs = hasWebRtc ? TCP_BEFORE_WEBRTC_MS : TCP_ALONE_MS
      this.#fallbackTimer = setTimeout(() => this.#enqueue(fallBack), headStartMs)
      this.#race?.startTcp(sdp)
    })
  }

  addCandidate(candidate: string): void {
    this.#enqueue(() => this.#race?.addCandidate(candidate))
  }

  send(channel: CarrierChannel, bytes: Uint8Array): void {
    this.#race?.send(channel, bytes)
  }

  close(): void {
    this.#isClosed = true
    this.#connector.forgetPath(this)
    clearTimeout(this.#fallbackTimer)
    this.#race?.close()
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
      transports.includes('tcp') ? connector.publicIp.refresh() : undefined,
    ])
    if (this.#isClosed) {
      return
    }

    const role = offer === undefined ? 'offerer' : 'answerer'
    const onOpen = () => this.#onOpen()
    const race = new TransportRace({ role, transports, connector, iceServers, pathHost, onOpen })
    this.#race = race

    if (offer === undefined) {
      return pathHost.sendDescription(race.createDescription('offer'))
    }

    race.applyWebRtcOffer(offer)
    pathHost.sendDescription(race.createDescription('answer'))
    race.startTcp(offer)
  }

  #giveUpUnlessOpen(): void {
    if (this.#race?.winner === undefined) {
      this.#pathHost.report('lost')
    }
  }

  #onOpen(): void {
    clearTimeout(this.#fallbackTimer)
    this.#pathHost.report('opened')

    if (this.#race?.winner?.usesTurn) {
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
}
