// Audio and video between two endpoints. A call uses its own RTCPeerConnection, which the endpoints
// negotiate with *signals* over their link. That link is encrypted and authenticated, so no third
// party can intercept the call.
//
// protocol/media/machine.ts decides how to negotiate. This class passes it the connection's events
// and the peer's signals, and performs its effects. Most changes to the connection are
// *operations*, which the machine queues and has us start one at a time. call-connection.ts
// carries them out.

import { utf8 } from '../../protocol/core/base/bytes.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { unlessThrown } from '../../protocol/core/base/unless-thrown.ts'
import { type CallEffect, type CallInput, CallMachine } from '../../protocol/media/machine.ts'
import type { ListedStream, Signal, SignalContent } from '../../protocol/media/signals.ts'
import type { Endpoint, FeatureHost, RoomAccess, To } from '../core/index.ts'
import { getConnectivity } from '../core/internals.ts'
import type { CallBlockedReason } from './api.ts'
import { BlockageWatch, diagnoseBlockage } from './blockage.ts'
import { CallConnection, MalformedSignalError, throwMalformedSignal } from './call-connection.ts'
import { CallStreams } from './call-streams.ts'
import { withLowHostPriority } from './ice-restarts.ts'
import { SignalSender } from './signal-sender.ts'
import type { OutgoingStreams } from './tracks.ts'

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
  )
  readonly #connection: CallConnection
  #isClosed = false

  constructor(endpoint: Endpoint, host: FeatureHost) {
    this.#endpoint = endpoint
    this.#host = host
    this.#streams = new CallStreams(endpoint, host, () => this.#blockageWatch.current)
    this.#signals = new SignalSender(endpoint, host)
    this.#connection = this.#createConnection()
    this.#machine = new CallMachine({
      number: ++lastCallNumber,
      // If both sides make an offer at once, the *polite* one gives way.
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

    return { ...endpoint, state: this.#connection.isConnected ? 'connected' : 'connecting' }
  }

  /** True if we send a track to the endpoint, or receive a stream from it. */
  get isActive(): boolean {
    return this.#connection.isSending || this.#streams.isReceiving
  }

  /** True if the endpoint has left all the rooms for which this call was made. */
  get hasPeerLeft(): boolean {
    return this.#streams.hasLeft
  }

  /**
   * Sets the streams to send, with their current tracks. `receiverCount` is the total number of
   * endpoints that we send to, which share our upload rate.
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
    this.#connection.close()
    this.#streams.close()
  }

  // ---- the RTCPeerConnection --------------------------------------------------------------------

  async #open(): Promise<void> {
    const configuration = await getConnectivity(this.#host).rtcConfiguration()
    if (!this.#isClosed) {
      this.#connection.open(configuration)
    }
  }

  #createConnection(): CallConnection {
    return new CallConnection(this.#host, {
      onNegotiationNeeded: () => this.#dispatch({ kind: 'negotiationNeeded' }),
      onStateChange: () => this.#handleConnectionStateChange(),
      onRemoteStream: (stream) => this.#streams.addRemoteStream(stream),
      onTheirStreams: (streams) => this.#setTheirStreams(streams),
      onAnswer: (description) => this.#sendDescription(description),
      sendSignal: (content) => this.#sendSignal(content),
    })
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
  }

  // ---- the machine's effects --------------------------------------------------------------------

  #dispatch(input: CallInput<OutgoingStreams>): void {
    for (const effect of this.#machine.receive(input, this.#connection.snapshot)) {
      this.#perform(effect)
    }
  }

  #perform(effect: CallEffect<OutgoingStreams>): void {
    if (effect.kind === 'introduce') {
      // Even an empty signal carries the number of this call, which the endpoint does not know yet.
      return this.#sendSignal({})
    }

    const connection = this.#connection.current
    if (connection === undefined) {
      return
    }

    switch (effect.kind) {
      case 'resendOffer':
        return this.#sendDescription(connection.localDescription)

      case 'offer':
        // An offer need not wait for the machine's queue of operations, as the browser orders it.
        void this.#offer(connection)
        return

      case 'start':
        void this.#connection
          .runOperation(connection, effect.operation)
          .catch((error) => this.#reportFailure(error))
          .then(() => this.#dispatch({ kind: 'operationSettled' }))
        return
    }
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
    const signal = this.#machine.withCallNumbers(content)

    // `withLowHostPriority` works around a problem with ICE restarts between Firefox and Chromium.
    this.#signals.send(utf8(withLowHostPriority(JSON.stringify(signal))))
  }

  // ---- calls without a path ---------------------------------------------------------------------

  /**
   * Starts or clears the timeout after which the call is reported as blocked. The connection stays
   * open after the last stream has been removed, but a call without streams is never reported.
   */
  #updateBlockageWatch(): void {
    if (!this.#streams.hasStreams || this.#connection.isConnected) {
      this.#blockageWatch.clear()
    } else if (this.#connection.current?.localDescription) {
      this.#blockageWatch.start()
    }
  }

  #findBlockedReason(): CallBlockedReason {
    const expectsTurn = getConnectivity(this.#host).usesEdgeTurn
    const connection = this.#connection.current
    return connection === undefined ? 'no-answer' : diagnoseBlockage(connection, expectsTurn)
  }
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
