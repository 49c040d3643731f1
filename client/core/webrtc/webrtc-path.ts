// A direct connection to a peer in a browser: one RTCPeerConnection with three data channels.
// negotiation.ts runs the state machine that makes all decisions, and calls the methods here. Calls
// to the WebRTC API run one after another, and their outcomes go back to the machine as inputs.
//
// A *round* is one offer with its answer. What we send are the encrypted *records* of the *link*,
// the reliable session with the peer, which resends whatever this connection loses.

import { SerialQueue } from '../../../protocol/core/base/promises.ts'
import type { CarrierChannel } from '../../../protocol/core/link/frames.ts'
import {
  CHANNEL_HIGH_BYTES,
  CHANNEL_LOW_BYTES,
  CONNECTIONS_MAX,
} from '../../../protocol/core/webrtc/negotiation/limits.ts'
import type { NegotiationInput } from '../../../protocol/core/webrtc/negotiation/types.ts'
import {
  type Connector,
  DATA_CHANNELS,
  type DirectPath,
  type DirectPathHost,
} from './direct-path.ts'
import { withCurrentRole, withLowHostPriority } from './ice-restarts.ts'
import type { IceServers } from './ice-servers.ts'
import { SpareConnection } from './spare-connection.ts'

const CHANNEL_NAMES = Object.keys(DATA_CHANNELS) as CarrierChannel[]

export function browserConnector(): Connector {
  const spare = new SpareConnection()
  return {
    connectionsMax: CONNECTIONS_MAX,
    accepts: (offer) => /^m=/m.test(offer),
    prepare: (servers, closed) => spare.prepare(servers, closed),
    create: (id, servers, host) => new WebRtcPath(id, servers, host, spare.take()),
  }
}

class WebRtcPath implements DirectPath {
  usesTurn = false
  /** The machine's number for this connection, which each input carries as `connection`. */
  readonly #id: number
  readonly #peerConnection: RTCPeerConnection
  readonly #host: DirectPathHost
  readonly #servers: IceServers
  readonly #stopRenewingCredentials: () => void
  readonly #channels: Record<CarrierChannel, RTCDataChannel>
  /**
   * Records that wait for a channel's buffer to drain. The link's window limits their total size.
   */
  readonly #waiting: Record<CarrierChannel, Uint8Array[]> = { control: [], bulk: [], datagram: [] }
  readonly #steps = new SerialQueue()
  #isClosed = false

  constructor(
    id: number,
    servers: IceServers,
    host: DirectPathHost,
    spare: RTCPeerConnection | undefined,
  ) {
    this.#id = id
    this.#host = host
    this.#servers = servers
    // Use the connection that was created ahead of time, if there is one. It gets its ICE servers
    // from `#awaitAndApplyIceServers`, before the first offer or answer.
    this.#peerConnection =
      spare ??
      new RTCPeerConnection({
        iceServers: servers.forLinks(host.getTurnServer()) as RTCIceServer[],
      })

    this.#stopRenewingCredentials = servers.subscribe(() => this.#onCredentialsRenewed())
    // An empty candidate means that gathering has finished.
    this.#peerConnection.onicecandidate = ({ candidate }) => {
      this.#dispatch({
        kind: 'candidate',
        connection: id,
        candidate: withLowHostPriority(candidate?.candidate ?? ''),
      })
    }

    this.#peerConnection.onconnectionstatechange = () => this.#onStateChange()
    this.#channels = {
      control: this.#createChannel('control'),
      bulk: this.#createChannel('bulk'),
      datagram: this.#createChannel('datagram'),
    }
  }

  makeOffer(round: number, restart: boolean): void {
    this.#enqueue(async () => {
      await this.#awaitAndApplyIceServers()

      if (restart) {
        this.#peerConnection.restartIce()
      }

      const offer = await this.#peerConnection.createOffer()
      await this.#peerConnection.setLocalDescription(offer)
      this.#reportDescription('offer', round)
    })
  }

  acceptOffer(round: number, sdp: string): void {
    this.#enqueue(async () => {
      await this.#awaitAndApplyIceServers()

      // While we waited, the edge may have told us about our network. Together with what the peer
      // has said about its own, that may show that a direct connection is unlikely to work.
      const hasEnded = this.#isClosed || this.#host.tryToSkip()
      if (hasEnded) {
        return
      }

      const offerSdp = withCurrentRole(sdp, this.#peerConnection)
      await this.#peerConnection.setRemoteDescription({ type: 'offer', sdp: offerSdp })

      const answer = await this.#peerConnection.createAnswer()
      await this.#peerConnection.setLocalDescription(answer)
      this.#reportDescription('answer', round)
    })
  }

  acceptAnswer(sdp: string): void {
    this.#enqueue(async () => {
      await this.#peerConnection.setRemoteDescription({ type: 'answer', sdp })
    })
  }

  addCandidates(candidates: readonly string[]): void {
    for (const candidate of candidates) {
      // The browser may reject a candidate from a round that was rolled back, or of an unknown
      // type. The other candidates may still work, so that does not end the connection.
      this.#enqueue(() =>
        this.#peerConnection
          .addIceCandidate({ candidate, sdpMLineIndex: 0 })
          .catch(this.#reportFailure),
      )
    }
  }

  /**
   * Sends a record. If the channel is not open yet or its buffer is full, a reliable channel queues
   * the record, and `datagram` drops it. A send can precede the opening because the channels open
   * one by one, and we may be replying to a record that has arrived on the first.
   */
  send(name: CarrierChannel, bytes: Uint8Array): void {
    const channel = this.#channels[name]
    const waiting = this.#waiting[name]
    const isReady = channel.readyState === 'open' && channel.bufferedAmount <= CHANNEL_HIGH_BYTES
    if (waiting.length > 0 || !isReady) {
      if (name !== 'datagram') {
        waiting.push(bytes)
      }

      return
    }

    this.#trySend(channel, bytes)
  }

  close(): void {
    this.#isClosed = true
    this.#stopRenewingCredentials()
    this.#peerConnection.close()
  }

  /** Waits for valid TURN credentials if they are needed, before we gather new candidates. */
  async #awaitAndApplyIceServers(): Promise<void> {
    await this.#servers.ready('link')
    if (!this.#isClosed) {
      this.#applyIceServers()
    }
  }

  #applyIceServers(): void {
    try {
      this.#peerConnection.setConfiguration({
        ...this.#peerConnection.getConfiguration(),
        iceServers: this.#servers.forLinks(this.#host.getTurnServer()) as RTCIceServer[],
      })
    } catch (error) {
      this.#reportFailure(error) // The connection keeps its current servers.
    }
  }

  /**
   * A connection through our own TURN server stops working when the old credentials expire. We tell
   * the machine about that case, and it restarts ICE.
   */
  #onCredentialsRenewed(): void {
    this.#enqueue(async () => {
      this.#applyIceServers()
      const [ourType] = await this.#getCandidateTypes()
      if (ourType === 'relay') {
        this.#dispatch({ kind: 'turnRenewed', connection: this.#id })
      }
    })
  }

  #createChannel(name: CarrierChannel): RTCDataChannel {
    const channel = this.#peerConnection.createDataChannel(name, DATA_CHANNELS[name])
    channel.binaryType = 'arraybuffer'
    channel.bufferedAmountLowThreshold = CHANNEL_LOW_BYTES
    channel.onopen = () => {
      this.#drain(name)
      if (CHANNEL_NAMES.every((other) => this.#channels[other].readyState === 'open')) {
        this.#dispatch({ kind: 'channelsOpen', connection: this.#id })
      }
    }

    channel.onclose = () => this.#dispatch({ kind: 'channelsClosed', connection: this.#id })
    channel.onbufferedamountlow = () => this.#drain(name)
    channel.onmessage = ({ data }: MessageEvent<unknown>) => {
      if (!this.#isClosed && data instanceof ArrayBuffer) {
        this.#host.onMessage(new Uint8Array(data))
      }
    }

    return channel
  }

  /** Sends waiting records until the channel's buffer is full again. */
  #drain(name: CarrierChannel): void {
    const channel = this.#channels[name]
    const waiting = this.#waiting[name]
    let sent = 0
    while (sent < waiting.length && channel.bufferedAmount <= CHANNEL_HIGH_BYTES) {
      this.#trySend(channel, waiting[sent++] as Uint8Array)
    }

    waiting.splice(0, sent)
  }

  #trySend(channel: RTCDataChannel, record: Uint8Array): void {
    try {
      channel.send(record as Uint8Array<ArrayBuffer>)
    } catch (error) {
      this.#reportFailure(error) // The channel has closed, or its buffer is full.
    }
  }

  #reportDescription(type: 'offer' | 'answer', round: number): void {
    const { sdp } = this.#peerConnection.localDescription ?? {}
    if (sdp !== undefined) {
      this.#dispatch({
        kind: 'localDescription',
        connection: this.#id,
        type,
        round,
        sdp: withLowHostPriority(sdp),
      })
    }
  }

  #onStateChange(): void {
    const state = this.#peerConnection.connectionState
    if (state === 'new' || state === 'connecting') {
      return
    }

    this.#dispatch({ kind: 'iceState', connection: this.#id, state })

    if (state !== 'connected') {
      return
    }

    // ICE may switch to a better candidate pair later, but not every browser has this event.
    const ice = this.#peerConnection.sctp?.transport.iceTransport
    if (ice) {
      ice.onselectedcandidatepairchange = () => void this.#updateUsesTurn()
    }

    void this.#updateUsesTurn()
  }

  /** Finds out whether the selected candidates go through a TURN server at either end. */
  async #updateUsesTurn(): Promise<void> {
    const types = await this.#getCandidateTypes()
    this.usesTurn = types.includes('relay')

    if (this.usesTurn && !this.#isClosed) {
      this.#host.onTurnUsed()
    }
  }

  /** Resolves to the types of our candidate and the peer's, or to none if they are unknown. */
  async #getCandidateTypes(): Promise<readonly unknown[]> {
    const stats = await this.#peerConnection.getStats().catch(this.#reportFailure)
    return stats ? selectedCandidateTypes(stats) : []
  }

  /** Runs a step after all earlier ones. If it fails, the connection counts as broken. */
  #enqueue(step: () => Promise<void>): void {
    void this.#steps.run(async () => {
      try {
        if (!this.#isClosed) {
          await step()
        }
      } catch (error) {
        this.#reportFailure(error)
        this.#dispatch({ kind: 'platformFailed', connection: this.#id })
      }
    })
  }

  /** Calls that `close` has interrupted are expected to fail, so their errors are not reported. */
  readonly #reportFailure = (error: unknown): undefined => {
    if (!this.#isClosed) {
      this.#host.onFailure(error)
    }
  }

  #dispatch(input: NegotiationInput): void {
    if (!this.#isClosed) {
      this.#host.dispatch(input)
    }
  }
}

/**
 * Returns the types of our candidate and the peer's in the pair that is in use. The list is empty
 * if no pair is selected.
 */
function selectedCandidateTypes(report: RTCStatsReport): readonly unknown[] {
  const stats = report as unknown as ReadonlyMap<unknown, Readonly<Record<string, unknown>>>
  const entries = [...stats.values()]

  // Most browsers name the selected pair in the transport's entry, but Firefox marks the pair.
  const selectedIds = new Set(entries.map((entry) => entry.selectedCandidatePairId))
  const pair = entries.find(
    ({ type, id, selected }) =>
      type === 'candidate-pair' && (selectedIds.has(id) || selected === true),
  )
  if (pair === undefined) {
    return []
  }

  return [pair.localCandidateId, pair.remoteCandidateId].map((id) => stats.get(id)?.candidateType)
}
