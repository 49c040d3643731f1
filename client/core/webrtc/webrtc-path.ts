// A direct path: one RTCPeerConnection with three data channels. The negotiation machine makes all
// decisions. Calls to the WebRTC API run one after another, and their outcomes go back to the
// machine as inputs.

import { SerialQueue } from '../../../protocol/core/base/promises.ts'
import type { ChannelName } from '../../../protocol/core/link/machine.ts'
import { fingerprintOf } from '../../../protocol/core/session/key-exchange/dtls-fingerprint.ts'
import type { Ends } from '../../../protocol/core/webrtc/negotiation/binding.ts'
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
  type DirectPathListener,
} from './direct-path.ts'
import { withCurrentRole, withLowHostPriority } from './ice-restarts.ts'
import type { IceServers } from './ice-servers.ts'
import { SpareConnection } from './spare-connection.ts'

const NAMES = Object.keys(DATA_CHANNELS) as ChannelName[]

export function browserConnector(): Connector {
  const spare = new SpareConnection()
  return {
    connectionsMax: CONNECTIONS_MAX,
    accepts: (offer) => /^m=/m.test(offer),
    prepare: (servers, closed) => spare.prepare(servers, closed),
    create: (id, servers, listener) => new WebRtcPath(id, servers, listener, spare.take()),
  }
}

class WebRtcPath implements DirectPath {
  readonly id: number
  usesTurn = false
  readonly #pc: RTCPeerConnection
  readonly #listener: DirectPathListener
  readonly #servers: IceServers
  readonly #unfollow: () => void
  readonly #channels: Record<ChannelName, RTCDataChannel>
  /**
   * Records that wait for a channel's buffer to drain. The link's window limits their total size.
   */
  readonly #waiting: Record<ChannelName, Uint8Array[]> = { control: [], bulk: [], gossip: [] }
  readonly #steps = new SerialQueue()
  #over = false

  constructor(
    id: number,
    servers: IceServers,
    listener: DirectPathListener,
    spare: RTCPeerConnection | undefined,
  ) {
    this.id = id
    this.#listener = listener
    this.#servers = servers
    this.#pc =
      spare ??
      new RTCPeerConnection({
        iceServers: servers.forLinks(listener.turnServer()) as RTCIceServer[],
      })

    this.#unfollow = servers.follow(() => this.#renewed())
    this.#pc.onicecandidate = ({ candidate }) => {
      this.#input({
        kind: 'candidate',
        connection: id,
        candidate: withLowHostPriority(candidate?.candidate ?? ''),
      })
    }

    this.#pc.onconnectionstatechange = () => this.#stateChanged()
    this.#channels = {
      control: this.#channel('control'),
      bulk: this.#channel('bulk'),
      gossip: this.#channel('gossip'),
    }
  }

  /**
   * Each description must have exactly one fingerprint, because the session keys must be bound to
   * one certificate on each end.
   */
  readEnds(): Ends | undefined {
    const { localDescription, remoteDescription } = this.#pc
    const ours = fingerprintOf(localDescription?.sdp ?? '')
    const theirs = fingerprintOf(remoteDescription?.sdp ?? '')

    return ours && theirs && { ours, theirs }
  }

  giveUp(): void {
    this.#input({ kind: 'channelsClosed', connection: this.id })
  }

  makeOffer(round: number, restart: boolean): void {
    this.#do(async () => {
      await this.#prepare()

      if (restart) {
        this.#pc.restartIce()
      }

      await this.#pc.setLocalDescription(await this.#pc.createOffer())
      this.#described('offer', round)
    })
  }

  acceptOffer(round: number, sdp: string): void {
    this.#do(async () => {
      await this.#prepare()

      // The edge's description may have arrived while we waited, and may show that this attempt
      // should be skipped.
      if (this.#over || this.#listener.skipIfUnlikely()) {
        return
      }

      await this.#pc.setRemoteDescription({ type: 'offer', sdp: withCurrentRole(sdp, this.#pc) })
      await this.#pc.setLocalDescription(await this.#pc.createAnswer())
      this.#described('answer', round)
      this.#roundApplied()
    })
  }

  acceptAnswer(sdp: string): void {
    this.#do(async () => {
      await this.#pc.setRemoteDescription({ type: 'answer', sdp })
      this.#roundApplied()
    })
  }

  addCandidates(candidates: readonly string[]): void {
    for (const candidate of candidates) {
      // The browser may reject a candidate from a round that was rolled back, or of an unknown
      // type. The other candidates may still work.
      this.#do(() => this.#pc.addIceCandidate({ candidate, sdpMLineIndex: 0 }).catch(() => {}))
    }
  }

  /**
   * Ordered channels queue data that the browser cannot take yet, whereas a datagram is dropped.
   * That includes a reply to a record that arrived on one channel before the others had opened.
   */
  send(name: ChannelName, bytes: Uint8Array): void {
    const channel = this.#channels[name]
    const waiting = this.#waiting[name]
    const isReady = channel.readyState === 'open' && channel.bufferedAmount <= CHANNEL_HIGH_BYTES
    if (waiting.length > 0 || !isReady) {
      if (name !== 'gossip') {
        waiting.push(bytes)
      }

      return
    }

    this.#put(channel, bytes)
  }

  close(): void {
    this.#over = true
    this.#unfollow()
    this.#pc.close()
  }

  /**
   * Applies the current ICE servers and valid credentials, so that the connection can gather new
   * candidates.
   */
  async #prepare(): Promise<void> {
    await this.#servers.ready('link')
    if (!this.#over) {
      this.#configure()
    }
  }

  #configure(): void {
    try {
      this.#pc.setConfiguration({
        ...this.#pc.getConfiguration(),
        iceServers: this.#servers.forLinks(this.#listener.turnServer()) as RTCIceServer[],
      })
    } catch {
      // If the browser rejects the new servers, the connection keeps its current ones.
    }
  }

  /**
   * Applies new credentials. Only a path through our own TURN server needs an ICE restart, because
   * that path stops working when the old credentials expire.
   */
  #renewed(): void {
    this.#do(async () => {
      this.#configure()
      const [ours] = await selectedTypes(this.#pc)
      if (ours === 'relay') {
        this.#input({ kind: 'renewed', connection: this.id })
      }
    })
  }

  #channel(name: ChannelName): RTCDataChannel {
    const channel = this.#pc.createDataChannel(name, DATA_CHANNELS[name])
    channel.binaryType = 'arraybuffer'
    channel.bufferedAmountLowThreshold = CHANNEL_LOW_BYTES
    channel.onopen = () => {
      this.#drain(name)
      if (NAMES.every((each) => this.#channels[each].readyState === 'open')) {
        this.#input({ kind: 'channelsOpen', connection: this.id })
      }
    }

    channel.onclose = () => this.#input({ kind: 'channelsClosed', connection: this.id })
    channel.onbufferedamountlow = () => this.#drain(name)
    channel.onmessage = ({ data }: MessageEvent<unknown>) => {
      if (!this.#over && data instanceof ArrayBuffer) {
        this.#listener.received(name, new Uint8Array(data))
      }
    }

    return channel
  }

  #drain(name: ChannelName): void {
    const channel = this.#channels[name]
    const waiting = this.#waiting[name]
    let sent = 0
    while (sent < waiting.length && channel.bufferedAmount <= CHANNEL_HIGH_BYTES) {
      this.#put(channel, waiting[sent++] as Uint8Array)
    }

    waiting.splice(0, sent)
  }

  #put(channel: RTCDataChannel, frame: Uint8Array): void {
    try {
      channel.send(frame as Uint8Array<ArrayBuffer>)
    } catch {
      // The channel has closed, or its buffer is full. The link retransmits whatever is not
      // acknowledged.
    }
  }

  #described(as: 'offer' | 'answer', round: number): void {
    const { sdp } = this.#pc.localDescription ?? {}
    if (sdp !== undefined) {
      this.#input({
        kind: 'described',
        connection: this.id,
        as,
        round,
        sdp: withLowHostPriority(sdp),
      })
    }
  }

  #roundApplied(): void {
    if (!this.#over) {
      this.#listener.negotiated()
    }
  }

  #stateChanged(): void {
    const state = this.#pc.connectionState
    if (state === 'new' || state === 'connecting') {
      return
    }

    this.#input({ kind: 'iceState', connection: this.id, state })

    if (state !== 'connected') {
      return
    }

    // ICE may switch to a better candidate pair later, but not every browser has this event.
    const ice = this.#pc.sctp?.transport.iceTransport
    if (ice) {
      ice.onselectedcandidatepairchange = () => void this.#checkTurn()
    }

    void this.#checkTurn()
  }

  async #checkTurn(): Promise<void> {
    this.usesTurn = (await selectedTypes(this.#pc)).includes('relay')
    if (this.usesTurn && !this.#over) {
      this.#listener.usesTurn()
    }
  }

  #do(step: () => Promise<void>): void {
    void this.#steps.run(async () => {
      try {
        if (!this.#over) {
          await step()
        }
      } catch {
        this.#input({ kind: 'broken', connection: this.id })
      }
    })
  }

  #input(input: NegotiationInput): void {
    if (!this.#over) {
      this.#listener.input(input)
    }
  }
}

/**
 * Resolves to the types of our candidate and the peer's in the pair that is in use. The list is
 * empty if no pair is selected.
 */
async function selectedTypes(pc: RTCPeerConnection): Promise<readonly unknown[]> {
  const report: unknown = await pc.getStats().catch(() => new Map())
  const stats = report as ReadonlyMap<unknown, Readonly<Record<string, unknown>>>
  const selected = new Set([...stats.values()].map((each) => each.selectedCandidatePairId))
  const pair = [...stats.values()].find(
    (each) => each.type === 'candidate-pair' && (selected.has(each.id) || each.selected === true),
  )

  return pair
    ? [pair.localCandidateId, pair.remoteCandidateId].map((id) => stats.get(id)?.candidateType)
    : []
}
