// Audio and video between two endpoints. A call uses its own RTCPeerConnection, which the endpoints
// negotiate over their link. That link is encrypted and authenticated, so no third party can
// intercept the call.
//
// Both sides may change their streams at any time. If two offers collide, the polite side rolls
// back its own (W3C WebRTC, "perfect negotiation").
//
// A call can end on one side only, because a peer that has lost the edge leaves the room without
// knowing it. The old connection cannot negotiate with a new one, so each side numbers its calls,
// and starts again when it sees that the other has.

import { utf8 } from '../../protocol/core/base/bytes.ts'
import { decodeCbor } from '../../protocol/core/base/cbor.ts'
import { fromBase64url, toBase64url } from '../../protocol/core/base/encoding.ts'
import type {
  ApplicationRoom,
  Endpoint,
  FeatureHost,
  MediaBlockedReason,
  To,
} from '../core/index.ts'
import {
  getConnectivity,
  getRooms,
  withCurrentRole,
  withLowHostPriority,
} from '../core/internals.ts'
import { type Blockage, BlockageWatch, diagnose } from './blockage.ts'
import { addTracks, replaceOrRemoveTracks, scaleVideo } from './tracks.ts'

export interface CallStatus {
  readonly peer: string
  readonly connectionId: string
  readonly state: 'connecting' | 'connected' | 'blocked'
  readonly reason?: MediaBlockedReason
  /** Advice on how to fix a blocked call. */
  readonly problem?: string
}

export interface SharedStream {
  readonly room: ApplicationRoom
  readonly stream: MediaStream
  readonly to: readonly To[] | undefined
  /** The application's metadata, encoded as CBOR. */
  readonly metadata: Uint8Array
}

interface Signal {
  /** The number of the sender's call, and that of the receiver's once the sender knows it. */
  readonly from: number
  readonly to?: number | undefined
  readonly description?: RTCSessionDescriptionInit
  readonly candidate?: RTCIceCandidateInit
  readonly needsIceRestart?: boolean
  /** Accompanies a description, and lists the sender's streams. */
  readonly streams?: readonly StreamDetails<string>[]
}

/** In a signal, the metadata is CBOR in base64url. */
interface StreamDetails<Metadata> {
  readonly id: string
  readonly room: string
  readonly metadata: Metadata
}

interface RemoteStream {
  readonly stream: MediaStream
  readonly ended: PromiseWithResolvers<void>
  isAnnounced: boolean
}

let lastCallNumber = 0

export class Call {
  readonly #number = ++lastCallNumber
  #theirNumber: number | undefined
  readonly #endpoint: Endpoint
  readonly #host: FeatureHost
  readonly #isPolite: boolean
  readonly #senders = new Map<MediaStream, Set<RTCRtpSender>>()
  readonly #remoteStreams = new Map<string, RemoteStream>()
  /** What the endpoint has said about its streams. */
  #theirStreams: readonly StreamDetails<unknown>[] = []
  #ourStreams: readonly StreamDetails<string>[] = []
  /** The names of all rooms in which either side has ever shared a stream. */
  readonly #allRooms = new Set<string>()
  #pc: RTCPeerConnection | undefined
  #receivers = 1
  #isOffering = false
  #isOver = false
  readonly #blockage = new BlockageWatch(
    () => this.#findBlockedReason(),
    () => this.#announceBlockage(),
  )
  /** The rooms in which a blockage has been reported. */
  readonly #announcedBlockages = new WeakMap<Blockage, Set<string>>()
  /** Signals are handled one after another. */
  #work: Promise<void>

  constructor(endpoint: Endpoint, host: FeatureHost) {
    this.#endpoint = endpoint
    this.#host = host
    this.#isPolite = host.self.connectionId < endpoint.connectionId
    this.#work = this.#open().catch(host.report.failure('starting a call'))
  }

  async #open(): Promise<void> {
    const configuration = await getConnectivity(this.#host).rtcConfiguration()
    if (!this.#isOver) {
      this.#createConnection(configuration)
    }
  }

  #createConnection(configuration: RTCConfiguration): RTCPeerConnection {
    const pc = new RTCPeerConnection(configuration)
    this.#pc = pc

    pc.onnegotiationneeded = () => void this.#offer(pc)

    pc.onicecandidate = ({ candidate }) => {
      if (candidate) {
        this.#sendSignal({ candidate: candidate.toJSON() })
      }
    }

    pc.onconnectionstatechange = () => {
      // A late answer gets another ten seconds, and then the reason that applies to it.
      if (this.#blockage.current?.reason === 'no-answer') {
        this.#blockage.clear()
      }

      this.#watchBlockage()

      if (pc.connectionState === 'disconnected' || pc.connectionState === 'failed') {
        this.reconnect()
      }
    }

    pc.ontrack = ({ streams }) => {
      for (const stream of streams) {
        this.#addRemoteStream(stream)
      }
    }

    return pc
  }

  /**
   * In Chromium 156, a connection sometimes stays `new` forever after its first offer was rolled
   * back (2026-12-25). We therefore replace the connection instead of rolling back.
   */
  #replaceConnection(old: RTCPeerConnection): RTCPeerConnection {
    const pc = this.#createConnection(old.getConfiguration())
    old.close()
    this.#isOffering = false

    for (const [stream, senders] of this.#senders) {
      senders.clear()
      addTracks(pc, stream, senders)
    }

    return pc
  }

  async #scaleVideos(): Promise<void> {
    for (const senders of this.#senders.values()) {
      for (const sender of senders) {
        await scaleVideo(sender, this.#receivers)
      }
    }
  }

  get status(): CallStatus {
    const endpoint = { peer: this.#endpoint.id, connectionId: this.#endpoint.connectionId }
    const blockage = this.#blockage.current
    if (blockage !== undefined) {
      return { ...endpoint, state: 'blocked', reason: blockage.reason, problem: blockage.hint }
    }

    const isConnected = this.#pc?.connectionState === 'connected'
    return { ...endpoint, state: isConnected ? 'connected' : 'connecting' }
  }

  /** The connection outlives the last stream, but without one there is nothing to be blocked. */
  #watchBlockage(): void {
    const hasStreams = this.#ourStreams.length + this.#theirStreams.length > 0
    if (this.#isOver || !hasStreams || this.#pc?.connectionState === 'connected') {
      this.#blockage.clear()
    } else if (this.#pc?.localDescription) {
      this.#blockage.start()
    }
  }

  #findBlockedReason(): MediaBlockedReason {
    const expectsTurn = getConnectivity(this.#host).usesEdgeTurn
    return this.#pc === undefined ? 'no-answer' : diagnose(this.#pc, expectsTurn)
  }

  /** Emits `mediaBlocked` once in each room in which either side is sharing a stream. */
  #announceBlockage(): void {
    const blockage = this.#blockage.current
    if (blockage === undefined) {
      return
    }

    const announced = this.#announcedBlockages.get(blockage) ?? new Set()
    this.#announcedBlockages.set(blockage, announced)

    for (const { room: name } of [...this.#ourStreams, ...this.#theirStreams]) {
      const room = getRooms(this.#host).get(name)
      if (!announced.has(name) && this.#isMember(room)) {
        announced.add(name)
        room?.emitAbout(this.#endpoint, (listeners, peer) =>
          listeners.emit('mediaBlocked', peer, blockage),
        )
      }
    }
  }

  get isActive(): boolean {
    return this.#senders.size + this.#remoteStreams.size > 0
  }

  /** True if the endpoint is in none of the rooms in which either side has shared a stream. */
  get hasLeft(): boolean {
    const rooms = getRooms(this.#host)
    const isInAnyRoom = [...this.#allRooms].some((name) => this.#isMember(rooms.get(name)))

    return this.#allRooms.size > 0 && !isInAnyRoom
  }

  /**
   * Sets the streams to send, with their current tracks. `receivers` is the total number of
   * endpoints that we send to.
   */
  send(streams: ReadonlyMap<MediaStream, SharedStream>, receivers: number): void {
    this.#ourStreams = [...streams].map(([{ id }, { room, metadata }]) => ({
      id,
      room: room.name,
      metadata: toBase64url(metadata),
    }))

    for (const { room } of this.#ourStreams) {
      this.#allRooms.add(room)
    }

    this.#watchBlockage()

    this.#enqueue(async (pc) => {
      for (const [stream, senders] of this.#senders) {
        const tracks = streams.has(stream) ? stream.getTracks() : []
        await replaceOrRemoveTracks(pc, tracks, senders)

        if (!streams.has(stream)) {
          this.#senders.delete(stream)
        }

        if (this.#isOver) {
          return
        }
      }

      for (const stream of streams.keys()) {
        const senders = this.#senders.get(stream) ?? new Set()
        this.#senders.set(stream, senders)
        addTracks(pc, stream, senders)
      }

      this.#receivers = receivers
      await this.#scaleVideos()
    })
  }

  async #offer(pc: RTCPeerConnection): Promise<void> {
    this.#isOffering = true
    try {
      await pc.setLocalDescription()
      this.#sendDescription(pc)
    } catch (error) {
      if (pc.signalingState !== 'closed') {
        this.#host.report.failure('making an offer')(error)
      }
    } finally {
      this.#isOffering = false
    }
  }

  #sendDescription({ localDescription }: RTCPeerConnection): void {
    this.#watchBlockage()

    if (localDescription !== null) {
      this.#sendSignal({ description: localDescription.toJSON(), streams: this.#ourStreams })
    }
  }

  #sendSignal(content: Omit<Signal, 'from' | 'to'>): void {
    const signal: Signal = { ...content, from: this.#number, to: this.#theirNumber }
    const bytes = utf8(withLowHostPriority(JSON.stringify(signal)))

    // A lost signal needs no handling here, because `linkReturned` repeats a pending offer.
    this.#host.peers.send(this.#endpoint, bytes).catch(() => {})
  }

  /** Returns `superseded` if the endpoint has begun a new call, which needs a new one of ours. */
  receive(bytes: Uint8Array): 'handled' | 'superseded' {
    const signal = decodeSignal(bytes)
    if (signal === undefined) {
      this.#host.report.dropped('malformed')
      return 'handled'
    }

    if (this.#theirNumber !== undefined && signal.from > this.#theirNumber) {
      return 'superseded'
    }

    if (signal.to === undefined || signal.to === this.#number) {
      this.#theirNumber ??= signal.from
      this.#enqueue(
        (pc) => this.#apply(pc, signal),
        () => this.#host.report.dropped('malformed'),
      )
    } else {
      this.#sendSignal({}) // The endpoint is still talking to a call that we have ended.
    }

    return 'handled'
  }

  async #apply(pc: RTCPeerConnection, signal: Signal): Promise<void> {
    const { description, candidate, needsIceRestart, streams = [] } = signal

    if (needsIceRestart && !this.#isPolite) {
      return this.#restartIce(pc)
    }

    if (candidate !== undefined) {
      // The candidate may belong to an offer that we ignored.
      return pc.addIceCandidate(candidate).catch(() => {})
    }

    if (description === undefined) {
      return
    }

    const isOffer = description.type === 'offer'
    const isCollision = isOffer && (this.#isOffering || pc.signalingState !== 'stable')
    if (isCollision && !this.#isPolite) {
      return
    }

    this.#setTheirStreams(streams)

    if (!isOffer) {
      return pc.setRemoteDescription(description)
    }

    const mustReplace = isCollision && pc.remoteDescription === null
    const answering = mustReplace ? this.#replaceConnection(pc) : pc
    const sdp = withCurrentRole(description.sdp ?? '', answering)
    await answering.setRemoteDescription({ type: 'offer', sdp })
    await answering.setLocalDescription()
    this.#sendDescription(answering)

    if (mustReplace) {
      await this.#scaleVideos()
    }
  }

  #setTheirStreams(streams: readonly StreamDetails<string>[]): void {
    this.#theirStreams = streams.map(({ id, room, metadata: encoded }) => {
      const [metadata] = decodeCbor(fromBase64url(encoded) ?? new Uint8Array())
      return { id, room, metadata }
    })

    for (const { room } of streams) {
      this.#allRooms.add(room)
    }

    this.#watchBlockage()
  }

  #addRemoteStream(stream: MediaStream): void {
    if (this.#remoteStreams.has(stream.id)) {
      return
    }

    const remote = { stream, ended: Promise.withResolvers<void>(), isAnnounced: false }
    this.#remoteStreams.set(stream.id, remote)
    stream.addEventListener('removetrack', () => {
      if (stream.getTracks().length > 0) {
        return
      }

      this.#remoteStreams.delete(stream.id)
      remote.ended.resolve()
    })

    this.announce()
  }

  /** Emits the `media` event for new streams, as soon as their sender is a member of the room. */
  announce(): void {
    for (const remote of this.#remoteStreams.values()) {
      const details = this.#theirStreams.find(({ id }) => id === remote.stream.id)
      const room = getRooms(this.#host).get(details?.room ?? '')
      if (remote.isAnnounced || room === undefined || !this.#isMember(room)) {
        continue
      }

      remote.isAnnounced = true
      const { stream, ended } = remote
      room.emitFrom(this.#endpoint, (listeners, from) =>
        listeners.emit('media', stream, {
          from,
          ended: ended.promise,
          metadata: details?.metadata,
        }),
      )
    }

    this.#announceBlockage()
  }

  #isMember(room: ApplicationRoom | undefined): boolean {
    const members = room?.members ?? []
    return members.some(({ connectionId }) => connectionId === this.#endpoint.connectionId)
  }

  /** Restarts ICE to find a new path, unless the call is still connected. */
  reconnect(): void {
    this.#enqueue(async (pc) => {
      if (pc.connectionState !== 'connected') {
        await this.#restartIce(pc)
      }
    })
  }

  /**
   * Both sides notice a broken path at once, so their offers would collide. After the rollback,
   * Chromium can keep decoding video without passing it to the track. So only one side offers.
   */
  async #restartIce(pc: RTCPeerConnection): Promise<void> {
    pc.setConfiguration(await getConnectivity(this.#host).rtcConfiguration())
    if (this.#isPolite) {
      this.#sendSignal({ needsIceRestart: true })
    } else {
      pc.restartIce()
    }
  }

  /**
   * Repeats a pending offer after the link has recovered, because the offer or its answer may have
   * been lost. The same goes for a request to restart ICE.
   */
  linkReturned(): void {
    const pc = this.#pc
    if (pc?.signalingState === 'have-local-offer') {
      this.#sendDescription(pc)
    } else if (pc?.connectionState === 'disconnected' || pc?.connectionState === 'failed') {
      this.reconnect()
    }
  }

  close(): void {
    this.#isOver = true
    this.#blockage.clear()
    this.#pc?.close()

    for (const { ended } of this.#remoteStreams.values()) {
      ended.resolve()
    }

    this.#remoteStreams.clear()
  }

  /** Runs the step after all earlier ones have finished. */
  #enqueue(
    step: (pc: RTCPeerConnection) => Promise<unknown>,
    failed: (error: unknown) => void = this.#host.report.failure('updating a call'),
  ): void {
    this.#work = this.#work
      .then(async () => {
        if (this.#pc !== undefined && !this.#isOver) {
          await step(this.#pc)
        }
      })
      .catch(failed)
  }
}

function decodeSignal(bytes: Uint8Array): Signal | undefined {
  try {
    const signal = JSON.parse(new TextDecoder().decode(bytes)) as Signal
    return Number.isSafeInteger(signal.from) ? signal : undefined
  } catch {
    return undefined // The caller counts the signal as malformed.
  }
}
