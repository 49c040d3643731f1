// Audio and video between two endpoints. A call uses its own RTCPeerConnection, which the endpoints
// negotiate with signals over their link. That link is encrypted and authenticated, so no third
// party can intercept the call.
//
// protocol/features/media/machine.ts decides how to negotiate. This class passes it the
// connection's events and the peer's signals, and performs its effects. Most changes to the
// connection are operations, which the machine queues and has us start one at a time.

import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { unlessThrown } from '../../../protocol/core/base/formats/parsing.ts'
import {
  type CallEffect,
  type CallInput,
  CallMachine,
  type CallOperation,
  type ConnectionSnapshot,
} from '../../../protocol/features/media/machine.ts'
import type {
  ListedStream,
  Signal,
  SignalContent,
} from '../../../protocol/features/media/signals.ts'
import {
  type Endpoint,
  type FeatureHost,
  getConnectivity,
  type RoomAccess,
  type To,
} from '../../host/index.ts'
import type { CallBlockedReason } from './api.ts'
import { BlockageWatch, diagnoseBlockage } from './blockage.ts'
import { CallStreams } from './call-streams.ts'
import { withCurrentRole, withLowHostPriority } from './ice-restarts.ts'
import { SignalSender } from './signal-sender.ts'
import { type OutgoingStreams, OutgoingTracks } from './tracks.ts'

export interface CallStatus {
  readonly peer: string
  readonly connectionId: string
  readonly state: 'connecting' | 'connected' | 'blocked'
  readonly reason?: CallBlockedReason
  /** Advice on how to fix a blocked call. */
  readonly problem?: string
}

export interface SharedStream {
  readonly room: RoomAccess
  readonly stream: MediaStream
  readonly to: readonly To[] | undefined
  /** The application's metadata, encoded as CBOR. */
  readonly metadata: Uint8Array
}

/** Calls are numbered, so that a signal of an ended call is not applied to a new one. */
let lastCallNumber = 0

/** Marks a failure that the peer has caused, by sending something that cannot be applied. */
class MalformedSignalError extends Error {}

function throwMalformedSignal(cause: unknown): never {
  throw new MalformedSignalError('the peer sent a malformed signal', { cause })
}

export class Call {
  readonly #endpoint: Endpoint
  readonly #host: FeatureHost
  readonly #machine: CallMachine<OutgoingStreams>
  readonly #streams: CallStreams
  readonly #signals: SignalSender
  /** Notices when the call should be connected, but has found no path for too long. */
  readonly #blockageWatch = new BlockageWatch(
    () => this.#findBlockedReason(),
    () => this.#streams.emitPendingEvents(),
    () => this.#handleStillBlocked(),
  )
  readonly #tracks = new OutgoingTracks()
  /** Undefined until it has been created, and after closing. Answering an offer may replace it. */
  #connection: RTCPeerConnection | undefined
  #isClosed = false
  readonly #onStateChange: () => void

  /** `onStateChange` is called whenever `isConnected` may have changed. */
  constructor(endpoint: Endpoint, host: FeatureHost, onStateChange: () => void) {
    this.#onStateChange = onStateChange
    this.#endpoint = endpoint
    this.#host = host
    this.#streams = new CallStreams(endpoint, host, () => this.#blockageWatch.current)
    this.#signals = new SignalSender(endpoint, host)
    this.#machine = new CallMachine({
      number: ++lastCallNumber,
      // If both sides make an offer at once, the polite one gives way.
      isPolite: host.self.connectionId < endpoint.connectionId,
    })

    // The machine starts no operation until the connection has been created, or that has failed.
    void this.#open()
      .catch(host.report.failure('starting a call'))
      .then(() => this.#dispatch({ kind: 'openingSettled' }))
  }

  get status(): CallStatus {
    const endpoint = { peer: this.#endpoint.id, connectionId: this.#endpoint.connectionId }
    const blockage = this.#blockageWatch.current
    if (blockage !== undefined) {
      return { ...endpoint, state: 'blocked', reason: blockage.reason, problem: blockage.hint }
    }

    return { ...endpoint, state: this.isConnected ? 'connected' : 'connecting' }
  }

  /** True if we send a track to the endpoint, or receive a stream from it. */
  get isActive(): boolean {
    return !this.#tracks.isEmpty || this.#streams.isReceiving
  }

  /** True if the endpoint has left all the rooms for which this call was made. */
  get hasPeerLeft(): boolean {
    return this.#streams.hasLeft
  }

  /**
   * Sets the streams to send, with their current tracks. `receiverCount` is the total number of
   * endpoints that receive from us, which share our upload rate.
   */
  setStreams(shared: ReadonlyMap<MediaStream, SharedStream>, receiverCount: number): void {
    this.#streams.setOurStreams([...shared.values()].map(toListedStream))
    this.#updateBlockageWatch()

    const outgoing = { streams: [...shared.keys()], receiverCount }
    this.#dispatch({ kind: 'streamsChanged', outgoing })
  }

  /** Returns `superseded` if the endpoint has begun a new call, which needs a new one of ours. */
  receive(bytes: Uint8Array): 'handled' | 'superseded' {
    const signal = decodeSignal(bytes)
    if (signal === undefined) {
      this.#host.report.dropped('malformed')
      return 'handled'
    }

    if (this.#machine.isSupersededBy(signal)) {
      return 'superseded'
    }

    this.#dispatch({ kind: 'signal', signal })
    return 'handled'
  }

  /** Emits the events that were waiting for a listener, or for the endpoint to enter a room. */
  emitPendingEvents(): void {
    this.#streams.emitPendingEvents()
  }

  onNetworkChanged(): void {
    this.#dispatch({ kind: 'networkChanged' })
  }

  onLinkRestored(): void {
    this.#dispatch({ kind: 'linkRestored' })
  }

  close(): void {
    this.#isClosed = true
    this.#signals.close()
    this.#blockageWatch.clear()
    this.#connection?.close()
    this.#connection = undefined
    this.#streams.close()
  }

  // ---- the RTCPeerConnection --------------------------------------------------------------------

  get isConnected(): boolean {
    return this.#connection?.connectionState === 'connected'
  }

  async #open(): Promise<void> {
    const configuration = await getConnectivity(this.#host).rtcConfiguration()
    if (!this.#isClosed) {
      this.#createConnection(configuration)
    }
  }

  #createConnection(configuration: RTCConfiguration): RTCPeerConnection {
    const connection = new RTCPeerConnection(configuration)
    this.#connection = connection

    connection.onnegotiationneeded = () => this.#dispatch({ kind: 'negotiationNeeded' })

    connection.onicecandidate = ({ candidate }) => {
      if (candidate) {
        this.#sendSignal({ candidate: candidate.toJSON() })
      }
    }

    connection.onconnectionstatechange = () => this.#handleConnectionStateChange()

    connection.ontrack = ({ streams }) => {
      for (const stream of streams) {
        this.#streams.addRemoteStream(stream)
      }
    }

    return connection
  }

  #setTheirStreams(streams: readonly ListedStream[]): void {
    try {
      this.#streams.setTheirStreams(streams)
    } catch (error) {
      throwMalformedSignal(error)
    }

    this.#updateBlockageWatch()
  }

  #handleConnectionStateChange(): void {
    // If we have reported `no-answer`, this change of state means that an answer has arrived after
    // all. Restart the timeout, so that a call that still cannot connect gets a fresh diagnosis.
    if (this.#blockageWatch.current?.reason === 'no-answer') {
      this.#blockageWatch.clear()
    }

    this.#updateBlockageWatch()
    this.#dispatch({ kind: 'connectionStateChanged' })
    this.#onStateChange()
  }

  // ---- the machine's effects --------------------------------------------------------------------

  #dispatch(input: CallInput<OutgoingStreams>): void {
    const snapshot = this.#connection && toSnapshot(this.#connection)
    for (const effect of this.#machine.receive(input, snapshot)) {
      this.#perform(effect)
    }
  }

  #perform(effect: CallEffect<OutgoingStreams>): void {
    if (effect.kind === 'introduce') {
      // Even an empty signal carries the number of this call, which the endpoint does not know yet.
      return this.#sendSignal({})
    }

    const connection = this.#connection
    if (connection === undefined) {
      return
    }

    switch (effect.kind) {
      case 'offer':
        // An offer need not wait for the machine's queue of operations, as the browser orders it.
        void this.#offer(connection)
        return

      case 'start':
        void this.#runOperation(connection, effect.operation)
          .catch((error) => this.#reportFailure(error))
          .then(() => this.#dispatch({ kind: 'operationSettled' }))
        return
    }
  }

  /** Rejects with a `MalformedSignalError` if the failure is the peer's fault. */
  async #runOperation(
    connection: RTCPeerConnection,
    operation: CallOperation<OutgoingStreams>,
  ): Promise<void> {
    switch (operation.kind) {
      case 'updateTracks':
        return this.#tracks.update(connection, operation.outgoing)

      case 'addCandidate':
        return this.#addCandidate(connection, operation)

      case 'acceptAnswer':
        this.#setTheirStreams(operation.theirStreams)
        return connection.setRemoteDescription(operation.description).catch(throwMalformedSignal)

      case 'answer': {
        const { theirStreams, description, needsNewConnection } = operation
        this.#setTheirStreams(theirStreams)
        return needsNewConnection
          ? this.#answerOnNewConnection(connection, description)
          : this.#answer(connection, description)
      }

      case 'resendDescriptions':
        if (connection.currentLocalDescription?.type === 'answer') {
          this.#sendDescription(connection.currentLocalDescription)
        }

        return this.#sendDescription(connection.pendingLocalDescription)

      case 'restartIce':
        connection.setConfiguration(await getConnectivity(this.#host).rtcConfiguration())
        return connection.restartIce()

      case 'requestIceRestart':
        connection.setConfiguration(await getConnectivity(this.#host).rtcConfiguration())
        return this.#sendSignal({ needsIceRestart: true })
    }
  }

  async #addCandidate(
    connection: RTCPeerConnection,
    { candidate, mayFail }: { candidate: object; mayFail: boolean },
  ): Promise<void> {
    try {
      await connection.addIceCandidate(candidate)
    } catch (error) {
      // A candidate may fail if it belongs to an offer that we have ignored.
      if (!mayFail) {
        throwMalformedSignal(error)
      }
    }
  }

  async #answer(connection: RTCPeerConnection, offer: RTCSessionDescriptionInit): Promise<void> {
    try {
      // Keep our DTLS role, which Firefox might otherwise change when it answers an ICE restart.
      const sdp = withCurrentRole(offer.sdp ?? '', connection)
      await connection.setRemoteDescription({ type: 'offer', sdp })
    } catch (error) {
      throwMalformedSignal(error)
    }

    await connection.setLocalDescription()
    this.#sendDescription(connection.localDescription)
  }

  /**
   * Used when both sides have made their first offer at once. Answering would roll back ours, after
   * which Chromium sometimes never connects, so we replace the connection instead.
   */
  async #answerOnNewConnection(
    old: RTCPeerConnection,
    offer: RTCSessionDescriptionInit,
  ): Promise<void> {
    const connection = this.#createConnection(old.getConfiguration())
    old.close()
    this.#tracks.moveTo(connection)

    await this.#answer(connection, offer)
    await this.#tracks.scaleVideos()
  }

  async #offer(connection: RTCPeerConnection): Promise<void> {
    try {
      await connection.setLocalDescription()
      this.#sendDescription(connection.localDescription)
    } catch (error) {
      if (connection.signalingState !== 'closed') {
        this.#host.report.failure('making an offer')(error)
      }
    } finally {
      this.#dispatch({ kind: 'offerSettled' })
    }
  }

  #reportFailure(error: unknown): void {
    // Closing the call makes a running operation fail, which is nobody's fault.
    if (this.#isClosed) {
      return
    }

    if (error instanceof MalformedSignalError) {
      this.#host.report.dropped('malformed')
    } else {
      this.#host.report.failure('updating a call')(error)
    }
  }

  #sendDescription(localDescription: RTCSessionDescription | null): void {
    this.#updateBlockageWatch()

    if (localDescription !== null) {
      this.#sendSignal({
        description: localDescription.toJSON(),
        streams: this.#streams.ourStreams,
      })
    }
  }

  #sendSignal(content: SignalContent): void {
    const signal = this.#machine.withNumbers(content)

    // `withLowHostPriority` works around a problem with ICE restarts between Firefox and Chromium.
    this.#signals.send(utf8(withLowHostPriority(JSON.stringify(signal))))
  }

  // ---- calls without a path ---------------------------------------------------------------------

  /**
   * Starts or clears the timeout after which the call is reported as blocked. The connection stays
   * open after the last stream has been removed, but a call without streams is never reported.
   */
  #updateBlockageWatch(): void {
    if (!this.#streams.hasStreams || this.isConnected) {
      this.#blockageWatch.clear()
    } else if (this.#connection?.localDescription) {
      this.#blockageWatch.start()
    }
  }

  #handleStillBlocked(): void {
    this.#dispatch({ kind: 'stillBlocked', usesTurn: this.#findBlockedReason() !== 'no-turn' })
  }

  #findBlockedReason(): CallBlockedReason {
    const expectsTurn = getConnectivity(this.#host).usesEdgeTurn
    const connection = this.#connection
    return connection === undefined ? 'no-answer' : diagnoseBlockage(connection, expectsTurn)
  }
}

function toSnapshot(connection: RTCPeerConnection): ConnectionSnapshot {
  const { signalingState, connectionState, remoteDescription } = connection
  return { signalingState, connectionState, hasRemoteDescription: remoteDescription !== null }
}

function toListedStream({ stream, room, metadata }: SharedStream): ListedStream {
  return { id: stream.id, room: room.name, metadata: toBase64url(metadata) }
}

/**
 * Returns undefined if the signal is malformed. This checks only what the machine relies on. The
 * browser checks the rest when it applies it.
 */
function decodeSignal(bytes: Uint8Array): Signal | undefined {
  const signal: Signal | undefined = unlessThrown(() => JSON.parse(new TextDecoder().decode(bytes)))

  // `from` is the number of the sender's call.
  if (!Number.isSafeInteger(signal?.from)) {
    return undefined
  }

  // A signal may omit the description, but the machine cannot handle one that is null.
  if (signal?.description === null) {
    return undefined
  }

  return signal
}
