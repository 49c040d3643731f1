// Negotiates one direct connection (a *path*) from a Node peer to another peer. A single offer and
// answer describe both TCP and WebRTC, and transport-race.ts uses the first of them to open.
//
//   The offerer    `makeOffer`, then `acceptAnswer`, which starts TCP and a little later WebRTC.
//   The answerer   `acceptOffer`, which sends the answer and starts TCP. WebRTC starts when the
//                  offerer's candidates arrive in `addCandidates`.
//
// The core's negotiation machine calls these methods, and learns the results from `#dispatch`. If
// the two ends open different transports at the same moment, both close and the machine starts
// over.

import { SerialQueue } from '../../protocol/core/base/promises.ts'
import type { PathChannel } from '../../protocol/core/link/machine.ts'
import { parseFingerprint } from '../../protocol/core/session/key-exchange/dtls-fingerprint.ts'
import type { Ends } from '../../protocol/core/webrtc/negotiation/binding.ts'
import type { NegotiationInput } from '../../protocol/core/webrtc/negotiation/types.ts'
import { parseAbilities } from '../../protocol/node/addresses.ts'
import {
  type Abilities,
  type Transport,
  transportsBetween,
} from '../../protocol/node/transports.ts'
import type { PeerId } from '../core/index.ts'
import type { DirectPath, DirectPathHost, IceServers } from '../core/internals.ts'
import { type RaceConnector, type Role, TransportRace } from './transport-race.ts'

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
  /** The number by which the negotiation machine knows this connection. */
  readonly #id: number
  /** The core's side of this path, which runs the negotiation machine and receives messages. */
  readonly #pathHost: DirectPathHost
  readonly #connector: PathConnector
  readonly #servers: IceServers
  readonly #steps = new SerialQueue()
  #state: 'new' | 'started' | 'closed' = 'new'
  /** Created shortly after the start, once we know what to put into our offer or answer. */
  #race: TransportRace | undefined
  #ownSdp: string | undefined
  #peerSdp: string | undefined
  #fallbackTimer: ReturnType<typeof setTimeout> | undefined

  constructor(id: number, servers: IceServers, pathHost: DirectPathHost, connector: PathConnector) {
    this.#id = id
    this.#servers = servers
    this.#pathHost = pathHost
    this.#connector = connector
  }

  get peer(): PeerId {
    return this.#pathHost.endpoint.id
  }

  /** Undefined until the path is open. */
  get transport(): Transport | undefined {
    return this.#race?.winner?.transport
  }

  get usesTurn(): boolean {
    return this.#race?.winner?.usesTurn === true
  }

  /**
   * None of these transports supports an ICE restart, so restarts are ignored. If the connection
   * stays silent, the negotiation machine replaces it with a new one. That machine numbers its
   * offers, and `round` lets it match each with its answer.
   */
  makeOffer(round: number, restart: boolean): void {
    if (restart) {
      return
    }

    // We do not know yet what the peer supports, so we offer everything that we support.
    const { abilities } = this.#connector
    const transports = transportsBetween(abilities, abilities)
    this.#start('offerer', transports, (race) => this.#sendDescription(race, 'offer', round))
  }

  /**
   * A second offer is a browser's ICE restart. We abandon the path, so that it is replaced by a new
   * connection.
   */
  acceptOffer(round: number, sdp: string): void {
    if (this.#state !== 'new') {
      return this.giveUp()
    }

    this.#peerSdp = sdp
    this.#start('answerer', this.#transportsInCommon(sdp), (race) => {
      // The core may call off an attempt that is unlikely to get through the two NATs.
      const isCalledOff = this.#pathHost.tryToSkip()
      if (isCalledOff) {
        return
      }

      race.applyWebRtcOffer(sdp)
      this.#sendDescription(race, 'answer', round)
      race.startTcp(sdp)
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
      const transports = this.#transportsInCommon(sdp)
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

  addCandidates(candidates: readonly string[]): void {
    this.#enqueue(() => this.#race?.addCandidates(candidates))
  }

  /**
   * Returns what identifies both ends: the DTLS fingerprints for WebRTC, or two random tokens for
   * TCP.
   */
  readEnds(): Ends | undefined {
    if (this.transport !== 'webrtc') {
      return this.#race?.tcpEnds
    }

    const ours = parseFingerprint(this.#ownSdp ?? '')
    const theirs = parseFingerprint(this.#peerSdp ?? '')
    return ours && theirs && { ours, theirs }
  }

  send(channel: PathChannel, bytes: Uint8Array): void {
    this.#race?.send(channel, bytes)
  }

  /** Tells the negotiation machine that the path has ended. The machine then calls `close`. */
  giveUp(): void {
    this.#dispatch({ kind: 'channelsClosed', connection: this.#id })
  }

  close(): void {
    this.#state = 'closed'
    this.#connector.forgetPath(this)
    clearTimeout(this.#fallbackTimer)
    this.#race?.close()
  }

  #transportsInCommon(peerSdp: string): readonly Transport[] {
    return transportsBetween(this.#connector.abilities, parseAbilities(peerSdp))
  }

  /** Prepares the transports, and then calls `onReady`. */
  #start(role: Role, transports: readonly Transport[], onReady: (race: TransportRace) => void) {
    if (this.#state === 'closed') {
      return
    }

    this.#state = 'started'

    // The description needs our public address for TCP, and the ICE servers for WebRTC.
    this.#enqueue(() =>
      Promise.all([
        transports.includes('tcp') ? this.#connector.publicIp.refresh() : undefined,
        transports.includes('webrtc') ? this.#servers.ready('link') : undefined,
      ]),
    )

    this.#enqueue(() => {
      this.#race = new TransportRace({
        role,
        transports,
        connector: this.#connector,
        servers: this.#servers,
        pathHost: this.#pathHost,
        onCandidate: (candidate) =>
          this.#dispatch({ kind: 'candidate', connection: this.#id, candidate }),
        onOpen: () => this.#onOpen(),
        onClose: () => this.giveUp(),
      })

      onReady(this.#race)
    })
  }

  #sendDescription(race: TransportRace, type: 'offer' | 'answer', round: number): void {
    const sdp = race.createDescription(type)
    this.#ownSdp = sdp
    this.#dispatch({ kind: 'localDescription', connection: this.#id, type, round, sdp })
  }

  #giveUpUnlessOpen(): void {
    if (this.#race?.winner === undefined) {
      this.giveUp()
    }
  }

  #onOpen(): void {
    clearTimeout(this.#fallbackTimer)
    this.#dispatch({ kind: 'channelsOpen', connection: this.#id })
  }

  /** Runs the steps of a negotiation one at a time. If one throws, the path is broken. */
  #enqueue(step: () => unknown): void {
    void this.#steps.run(async () => {
      try {
        if (this.#state !== 'closed') {
          await step()
        }
      } catch (error) {
        this.#connector.host.report.failure('negotiating a direct path')(error)
        this.#dispatch({ kind: 'platformFailed', connection: this.#id })
      }
    })
  }

  #dispatch(input: NegotiationInput): void {
    if (this.#state !== 'closed') {
      this.#pathHost.dispatch(input)
    }
  }
}
