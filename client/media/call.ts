// Audio and video between two endpoints. A call uses its own RTCPeerConnection, which the endpoints
// negotiate over their link. That link is encrypted and authenticated, so no third party can
// intercept the call.
//
// Both sides may change their streams at any time. If two offers collide, the polite side rolls
// back its own (W3C WebRTC, "perfect negotiation").
//
// A call can end on one side while the other still has it, because a peer that has lost the edge is
// removed from the room without knowing it. Its old RTCPeerConnection cannot negotiate with our new
// one. So each side numbers its calls, and puts the number into its *signals*, the messages that
// negotiate a call. When the other side's number grows, calls.ts replaces this call too.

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
import { decodeSignal, type Signal, type StreamDetails } from './signals.ts'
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

interface RemoteStream {
  readonly stream: MediaStream
  readonly ended: PromiseWithResolvers<void>
  /** True once the `media` event has been emitted. */
  isAnnounced: boolean
}

let lastCallNumber = 0

export class Call {
  readonly #number = ++lastCallNumber
  #theirNumber: number | undefined
  readonly #endpoint: Endpoint
  readonly #host: FeatureHost
  /** True on exactly one side: the one that gives way when offers collide. */
  readonly #isPolite: boolean
  /** The senders of the tracks of each stream that we send. */
  readonly #senders = new Map<MediaStream, Set<RTCRtpSender>>()
  readonly #remoteStreams = new Map<string, RemoteStream>()
  /** What the endpoint has said about its streams. */
  #theirStreams: readonly StreamDetails<unknown>[] = []
  #ourStreams: readonly StreamDetails<string>[] = []
  /** The names of all rooms in which either side has ever shared a stream. */
  readonly #allRooms = new Set<string>()
  #connection: RTCPeerConnection | undefined
  #receiverCount = 1
  #isOffering = false
  #isClosed = false
  /** A *blockage* is a period in which the call should be connected, but has found no path. */
  readonly #blockage = new BlockageWatch(
    () => this.#findBlockedReason(),
    () => this.#announceBlockage(),
  )
  /** The rooms in which a blockage has been reported. */
  readonly #announcedBlockages = new WeakMap<Blockage, Set<string>>()
  /** The end of the queue in which signals and changes are handled one after another. */
  #lastStep: Promise<void>

  constructor(endpoint: Endpoint, host: FeatureHost) {
    this.#endpoint = endpoint
    this.#host = host
    this.#isPolite = host.self.connectionId < endpoint.connectionId
    this.#lastStep = this.#open().catch(host.report.failure('starting a call'))
  }

  get status(): CallStatus {
    const endpoint = { peer: this.#endpoint.id, connectionId: this.#endpoint.connectionId }
    const blockage = this.#blockage.current
    if (blockage !== undefined) {
      return { ...endpoint, state: 'blocked', reason: blockage.reason, problem: blockage.hint }
    }

    const isConnected = this.#connection?.connectionState === 'connected'
    return { ...endpoint, state: isConnected ? 'connected' : 'connecting' }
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

  // ---- the RTCPeerConnection --------------------------------------------------------------------

  async #open(): Promise<void> {
    const configuration = await getConnectivity(this.#host).rtcConfiguration()
    if (!this.#isClosed) {
      this.#createConnection(configuration)
    }
  }

  #createConnection(configuration: RTCConfiguration): RTCPeerConnection {
    const connection = new RTCPeerConnection(configuration)
    this.#connection = connection

    connection.onnegotiationneeded = () => void this.#offer(connection)

    connection.onicecandidate = ({ candidate }) => {
      if (candidate) {
        this.#sendSignal({ candidate: candidate.toJSON() })
      }
    }

    connection.onconnectionstatechange = () => {
      // If we have reported `no-answer`, this change of state means that an answer has arrived
      // after all. Restart the timeout, so that a call that still cannot connect gets a fresh
      // diagnosis.
      if (this.#blockage.current?.reason === 'no-answer') {
        this.#blockage.clear()
      }

      this.#watchBlockage()

      if (hasLostPath(connection)) {
        this.reconnect()
      }
    }

    connection.ontrack = ({ streams }) => {
      for (const stream of streams) {
        this.#addRemoteStream(stream)
      }
    }

    return connection
  }

  /**
   * In Chromium 156, a connection sometimes stays `new` forever after its first offer was rolled
   * back (2026-12-25). We therefore replace the connection instead of rolling back.
   */
  #replaceConnection(old: RTCPeerConnection): RTCPeerConnection {
    const connection = this.#createConnection(old.getConfiguration())
    old.close()
    this.#isOffering = false

    for (const [stream, senders] of this.#senders) {
      senders.clear()
      addTracks(connection, stream, senders)
    }

    return connection
  }

  // ---- our streams ------------------------------------------------------------------------------

  /**
   * Sets the streams to send, with their current tracks. `receiverCount` is the total number of
   * endpoints that we send to, which decides the video's quality.
   */
  send(streams: ReadonlyMap<MediaStream, SharedStream>, receiverCount: number): void {
    this.#ourStreams = [...streams].map(([{ id }, { room, metadata }]) => ({
      id,
      room: room.name,
      metadata: toBase64url(metadata),
    }))

    for (const { room } of this.#ourStreams) {
      this.#allRooms.add(room)
    }

    this.#watchBlockage()

    this.#enqueue(async (connection) => {
      // First remove what is no longer shared, and then add what is new.
      for (const [stream, senders] of this.#senders) {
        const tracks = streams.has(stream) ? stream.getTracks() : []
        await replaceOrRemoveTracks(connection, tracks, senders)

        if (!streams.has(stream)) {
          this.#senders.delete(stream)
        }

        if (this.#isClosed) {
          return
        }
      }

      for (const stream of streams.keys()) {
        const senders = this.#senders.get(stream) ?? new Set()
        this.#senders.set(stream, senders)
        addTracks(connection, stream, senders)
      }

      this.#receiverCount = receiverCount
      await this.#scaleVideos()
    })
  }

  async #scaleVideos(): Promise<void> {
    for (const senders of this.#senders.values()) {
      for (const sender of senders) {
        await scaleVideo(sender, this.#receiverCount)
      }
    }
  }

  // ---- negotiation ------------------------------------------------------------------------------

  async #offer(connection: RTCPeerConnection): Promise<void> {
    this.#isOffering = true
    try {
      await connection.setLocalDescription()
      this.#sendDescription(connection)
    } catch (error) {
      if (connection.signalingState !== 'closed') {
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

    // `withLowHostPriority` works around a problem with ICE restarts between Firefox and Chromium.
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

    const isFromNewerCall = this.#theirNumber !== undefined && signal.from > this.#theirNumber
    if (isFromNewerCall) {
      return 'superseded'
    }

    const isForThisCall = signal.to === undefined || signal.to === this.#number
    if (isForThisCall) {
      this.#theirNumber ??= signal.from
      this.#enqueue(
        (connection) => this.#apply(connection, signal),
        () => this.#host.report.dropped('malformed'),
      )
    } else {
      // The endpoint is still talking to a call that we have ended. An empty signal tells it the
      // number of this one.
      this.#sendSignal({})
    }

    return 'handled'
  }

  async #apply(connection: RTCPeerConnection, signal: Signal): Promise<void> {
    const { description, candidate, needsIceRestart, streams = [] } = signal

    if (needsIceRestart && !this.#isPolite) {
      return this.#restartIce(connection)
    }

    if (candidate !== undefined) {
      // The candidate may belong to an offer that we ignored.
      return connection.addIceCandidate(candidate).catch(() => {})
    }

    if (description === undefined) {
      return
    }

    const isOffer = description.type === 'offer'
    const isCollision = isOffer && (this.#isOffering || connection.signalingState !== 'stable')

    // We ignore a colliding offer, and the polite side answers ours instead.
    if (isCollision && !this.#isPolite) {
      return
    }

    this.#setTheirStreams(streams)

    if (!isOffer) {
      return connection.setRemoteDescription(description)
    }

    // Answering would roll back our own offer. If that was our first, see `#replaceConnection`.
    const mustReplace = isCollision && connection.remoteDescription === null
    const answering = mustReplace ? this.#replaceConnection(connection) : connection

    // Keep our DTLS role, which Firefox might otherwise change when it answers an ICE restart.
    const sdp = withCurrentRole(description.sdp ?? '', answering)
    await answering.setRemoteDescription({ type: 'offer', sdp })
    await answering.setLocalDescription()
    this.#sendDescription(answering)

    if (mustReplace) {
      await this.#scaleVideos()
    }
  }

  // ---- their streams ----------------------------------------------------------------------------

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

  // ---- recovering from outages ------------------------------------------------------------------

  /** Restarts ICE to find a new path, unless the call is still connected. */
  reconnect(): void {
    this.#enqueue(async (connection) => {
      if (connection.connectionState !== 'connected') {
        await this.#restartIce(connection)
      }
    })
  }

  /**
   * Restarts ICE with fresh TURN credentials. Both sides notice a broken path at the same time, so
   * their offers would collide, and after the resulting rollback Chromium can keep decoding video
   * without passing it to the track. So the polite side does not offer, and asks the other side to.
   */
  async #restartIce(connection: RTCPeerConnection): Promise<void> {
    connection.setConfiguration(await getConnectivity(this.#host).rtcConfiguration())
    if (this.#isPolite) {
      this.#sendSignal({ needsIceRestart: true })
    } else {
      connection.restartIce()
    }
  }

  /**
   * Repeats a pending offer after the link has recovered, because the offer or its answer may have
   * been lost. The same goes for a request to restart ICE.
   */
  linkReturned(): void {
    const connection = this.#connection
    if (connection?.signalingState === 'have-local-offer') {
      this.#sendDescription(connection)
    } else if (hasLostPath(connection)) {
      this.reconnect()
    }
  }

  // ---- reporting blockages ----------------------------------------------------------------------

  /**
   * Starts or clears the timeout after which the call is reported as blocked. The connection stays
   * open after the last stream has been removed, but a call without streams is never reported.
   */
  #watchBlockage(): void {
    const hasStreams = this.#ourStreams.length + this.#theirStreams.length > 0
    if (this.#isClosed || !hasStreams || this.#connection?.connectionState === 'connected') {
      this.#blockage.clear()
    } else if (this.#connection?.localDescription) {
      this.#blockage.start()
    }
  }

  #findBlockedReason(): MediaBlockedReason {
    const expectsTurn = getConnectivity(this.#host).usesEdgeTurn
    return this.#connection === undefined ? 'no-answer' : diagnose(this.#connection, expectsTurn)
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

  // ---- closing, and the queue of steps ----------------------------------------------------------

  close(): void {
    this.#isClosed = true
    this.#blockage.clear()
    this.#connection?.close()

    for (const { ended } of this.#remoteStreams.values()) {
      ended.resolve()
    }

    this.#remoteStreams.clear()
  }

  /** Runs the step after all earlier ones have finished. */
  #enqueue(
    step: (connection: RTCPeerConnection) => Promise<unknown>,
    failed: (error: unknown) => void = this.#host.report.failure('updating a call'),
  ): void {
    this.#lastStep = this.#lastStep
      .then(async () => {
        if (this.#connection !== undefined && !this.#isClosed) {
          await step(this.#connection)
        }
      })
      .catch(failed)
  }
}

function hasLostPath(connection: RTCPeerConnection | undefined): boolean {
  const state = connection?.connectionState
  return state === 'disconnected' || state === 'failed'
}
