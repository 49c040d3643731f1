// Multiplexes the byte streams of one link over its `streams` lane. This machine adds flow control
// per stream and fair scheduling between streams, much as QUIC does.
// client/core/streams/link-streams.ts feeds it the application's calls and the peer's messages, and
// performs its effects.
//
// One side opens a stream, and the other accepts or refuses it. Each direction then carries data
// until its writer sends `end` and its reader answers `confirm`, or until either aborts it.
//
// When the peer's instance number changes, we know that the peer has restarted and lost its
// streams. stream.ts holds the state of one stream, stream-table.ts numbers the streams,
// message-builder.ts decides what goes into each message, pacer.ts how much may be in flight, and
// extra-connections.ts on how many connections.
//
// A message names the instances of its sender and its receiver. While we are unsure of the peer's
// number, we address our messages to `ANY_INSTANCE`.
//
// Invariants
// 1. The bytes of a stream are sent once and in order.
// 2. A stream never has more unread bytes than its window.
// 3. A blocked stream does not slow down the others.
// 4. Each stream has at most one pending control frame of each kind, so the number of pending
//    frames is bounded.
// 5. If one side abandons a stream, the other side finds out: from a frame for that stream, from an
//    `abandon` frame, or from a new instance number.
// 6. A stream's sending side is `acknowledged` only if the peer has accepted the stream, has
//    received all its bytes, and had not stopped reading. The link's own acknowledgement proves
//    none of that.

import type { DropReason } from '../base/drops.ts'
import { unlessMalformed } from '../base/formats/basic-codecs.ts'
import type { Machine } from '../base/machine-interface.ts'
import { NEVER } from '../base/units.ts'
import { ExtraConnections } from './extra-connections.ts'
import { decodeStreams, type StreamFrame } from './frames.ts'
import type {
  StreamFailure,
  StreamsEffect,
  StreamsInput,
  StreamsOptions,
} from './host-interface.ts'
import { InFlightMessages } from './in-flight-messages.ts'
import { SHORT_MESSAGE_BYTES, STREAMS_MESSAGE_BYTES_MAX } from './limits.ts'
import { type BuiltMessage, MessageBuilder } from './message-builder.ts'
import type { Vacancy } from './pacer.ts'
import { ANY_INSTANCE, PeerInstance } from './peer-instance.ts'
import type { Stream } from './stream.ts'
import { StreamTable } from './stream-table.ts'

export type { StreamFailure, StreamsEffect, StreamsInput } from './host-interface.ts'

/**
 * After a full message, the remainder of a write waits this long, so that it can share a message
 * with the next write. Without this delay, every write of 64 KiB would need two messages.
 */
const COALESCE_MS = 1

export class StreamsMachine implements Machine<StreamsInput, StreamsEffect> {
  readonly #instance: number
  readonly #streams: StreamTable
  readonly #builder = new MessageBuilder()
  readonly #extras = new ExtraConnections((effect) => this.#emit(effect))
  readonly #inFlight = new InFlightMessages(this.#extras)
  /** When the peer last sent us a large message, which indicates that it has more data queued. */
  #peerBusyAtMs = Number.NEGATIVE_INFINITY
  readonly #peerInstance = new PeerInstance()
  /** Set while the remainder of a write is waiting for `COALESCE_MS`. */
  #holdRemainderUntilMs: number | undefined
  /** True if we must send our instance number to the peer, even when there is no data to send. */
  #mustSendInstance = false
  #effects: StreamsEffect[] = []

  constructor({ instance, usesEvenIds }: StreamsOptions) {
    this.#instance = instance
    this.#streams = new StreamTable({ usesEvenIds })
  }

  get wakeAtMs(): number | undefined {
    const atMs = Math.min(this.#holdRemainderUntilMs ?? NEVER, this.#extras.wakeAtMs)
    return atMs === NEVER ? undefined : atMs
  }

  get openStreams(): number {
    return this.#streams.size
  }

  /** Allocates the number of a new stream, or returns undefined if too many are open. */
  reserveStreamId(): number | undefined {
    return this.#streams.addLocal()?.id
  }

  isOpen(streamId: number): boolean {
    return this.#streams.get(streamId) !== undefined
  }

  /** True if the link may still send or resend what we have written to the stream. */
  isInFlight(streamId: number): boolean {
    return this.#inFlight.hasStream(streamId)
  }

  isFull(streamId: number): boolean {
    return this.#streams.get(streamId)?.isFull === true
  }

  /** Returns the number of bytes waiting to be sent and the number waiting to be read. */
  heldBytes(streamId: number): { readonly pending: number; readonly unread: number } {
    const stream = this.#streams.get(streamId)
    return { pending: stream?.pendingBytes ?? 0, unread: stream?.unreadBytes ?? 0 }
  }

  /**
   * Returns when the stream last made progress. The stream's timeout is measured from that time.
   * While a stream waits behind other streams, their progress counts as its own, so that many
   * transfers can share a slow link without timing out. If `expectsData` is true, the same applies
   * while the stream's incoming data waits behind other streams at the peer.
   */
  progressAtMs(streamId: number, expectsData: boolean): number {
    const stream = this.#streams.get(streamId)
    if (stream === undefined) {
      return Number.NEGATIVE_INFINITY
    }

    const acknowledgedAtMs = this.#inFlight.progressAtMs(stream)

    // If it is waiting for data, an `accept` or a `confirm`, that may be queued behind the peer's
    // other streams. Any large message from the peer then counts as its progress too.
    const isWaitingForPeer = expectsData || !stream.isAccepted || stream.sending === 'unconfirmed'
    return isWaitingForPeer ? Math.max(acknowledgedAtMs, this.#peerBusyAtMs) : acknowledgedAtMs
  }

  receive(input: StreamsInput, nowMs: number): readonly StreamsEffect[] {
    this.#effects = []
    this.#dispatch(input, nowMs)
    this.#sendMessages(nowMs)

    return this.#effects
  }

  #dispatch(input: StreamsInput, nowMs: number): void {
    switch (input.kind) {
      case 'message':
        if (input.message.length >= SHORT_MESSAGE_BYTES) {
          this.#peerBusyAtMs = nowMs
        }
        return this.#receiveMessage(input.message)

      case 'settled':
        // The link has delivered one of our messages, which makes room in the lane.
        return this.#inFlight.onAcknowledged(input.sendId, input.via, nowMs)

      case 'early':
        return this.#inFlight.onArrived(input.sendId, 'direct', nowMs)

      case 'repeated':
        return this.#inFlight.onRepeated(input.sendId, nowMs)

      case 'expect':
        return this.#extras.expect(input.bytes, this.#inFlight.pacer, nowMs)

      case 'connection':
        return this.#extras.onEvent(input.connection, input.event, this.#inFlight.pacer, nowMs)

      case 'abandoned':
        return this.#abandonAll()

      case 'withdraw':
        return this.#withdraw(input.streams)

      case 'wake':
        this.#holdRemainderUntilMs = undefined
        return this.#extras.closeIdle(nowMs)

      default: {
        const stream = this.#streams.get(input.stream)
        if (stream !== undefined) {
          this.#handleApplicationCall(stream, input)
        }
      }
    }
  }

  // ---- calls of the application -----------------------------------------------------------------
  //
  // A call only changes the stream's state and queues the stream. `#sendMessages` writes the
  // frames.

  #handleApplicationCall(
    stream: Stream,
    input: Extract<StreamsInput, { readonly stream: number }>,
  ): void {
    switch (input.kind) {
      case 'open':
        stream.open(input.label)
        break
      case 'accept':
        stream.accept()
        break
      case 'write':
        stream.write(input.bytes)
        break
      case 'end':
        stream.end()
        break
      case 'reset':
        stream.reset(input.code)
        break
      case 'read':
        stream.onRead(input.bytes)
        break
      case 'stop':
        stream.stop(input.code)
        break
      case 'refuse':
        this.#forget(stream)
        return this.#builder.queueRefusal(stream.id, input.reason)
    }

    this.#builder.queue(stream)
    this.#forgetIfFinished(stream)
  }

  // ---- messages from the peer -------------------------------------------------------------------

  #receiveMessage(bytes: Uint8Array): void {
    if (bytes.length > STREAMS_MESSAGE_BYTES_MAX) {
      return this.#drop('too-large')
    }

    const message = unlessMalformed(() => decodeStreams(bytes))
    if (message === undefined || message.from === ANY_INSTANCE) {
      return this.#drop('malformed')
    }

    this.#checkForRestart(message.from)

    // The peer does not know yet that we have restarted, so we tell it our new number.
    const isForEarlierInstance = message.to !== ANY_INSTANCE && message.to !== this.#instance
    if (isForEarlierInstance) {
      this.#mustSendInstance = true
      return this.#drop('stale')
    }

    for (const frame of message.frames) {
      this.#receiveFrame(frame)
    }
  }

  #checkForRestart(peerInstance: number): void {
    const change = this.#peerInstance.onHeard(peerInstance)
    if (change === 'same') {
      return
    }

    // After `restarted`, our streams are lost, because we addressed them to the earlier instance.
    // After `new`, they survive, because we addressed them to `ANY_INSTANCE`.
    if (change === 'restarted') {
      this.#failAllAsLost()
    }

    this.#streams.resetRemoteIds()
    this.#mustSendInstance = true
  }

  #receiveFrame(frame: StreamFrame): void {
    if (frame.kind === 'abandon') {
      return this.#receiveAbandon(frame)
    }

    if (frame.kind === 'open') {
      return this.#receiveOpen(frame.stream, frame.label)
    }

    const stream = this.#streams.get(frame.stream)
    if (stream === undefined) {
      return this.#drop(this.#streams.wasUsed(frame.stream) ? 'stale' : 'unexpected')
    }

    if (isForEndedHalf(frame, stream)) {
      return this.#drop('stale')
    }

    switch (frame.kind) {
      case 'data':
        return this.#receiveData(stream, frame.bytes)

      case 'end':
        stream.onEndReceived()
        this.#builder.queue(stream)
        return this.#emit({ kind: 'ended', stream: stream.id })

      case 'accept':
        if (!stream.isLocal || stream.isAccepted) {
          return this.#drop('unexpected')
        }

        stream.onAccepted()
        return this.#emit({ kind: 'accepted', stream: stream.id })

      case 'confirm':
        if (stream.sending !== 'unconfirmed') {
          return this.#drop('unexpected')
        }

        stream.closeSending()
        this.#emit({ kind: 'acknowledged', stream: stream.id })
        return this.#forgetIfFinished(stream)

      case 'reset':
        stream.closeReceiving()
        this.#fail(stream.id, 'receiving', { why: 'reset', code: frame.code })
        return this.#forgetIfFinished(stream)

      case 'erased':
        return this.#failAsLost(stream)

      case 'stop':
        stream.closeSending()
        this.#fail(stream.id, 'sending', { why: 'stop', code: frame.code })
        return this.#forgetIfFinished(stream)

      case 'refuse':
        if (!stream.isLocal) {
          return this.#drop('unexpected')
        }

        this.#forget(stream)
        return this.#fail(stream.id, 'both', { why: 'refused', reason: frame.reason })

      case 'window':
        stream.addCredit(frame.moreBytes)
        return this.#builder.queue(stream)
    }
  }

  #receiveOpen(streamId: number, label: string): void {
    switch (this.#streams.addRemote(streamId)) {
      case 'added':
        return this.#emit({ kind: 'opened', stream: streamId, label })

      case 'not-theirs':
        return this.#drop('unexpected')

      case 'duplicate':
        return this.#drop('duplicate')

      case 'too-many':
        this.#drop('over-window')
        return this.#builder.queueRefusal(streamId, 'too-many')
    }
  }

  #receiveData(stream: Stream, view: Uint8Array): void {
    if (view.length > stream.peerCreditBytes) {
      // The peer has exceeded the window, so we end this stream. Other streams are not affected.
      this.#drop('over-window')
      stream.abort()
      this.#builder.queue(stream)

      return this.#fail(stream.id, 'both', { why: 'over-window' })
    }

    stream.onReceived(view.length)

    if (view.length > 0) {
      this.#emit({ kind: 'data', stream: stream.id, bytes: view.slice() })
    }
  }

  // ---- ending many streams ----------------------------------------------------------------------

  #withdraw(streamIds: ReadonlySet<number>): void {
    this.#inFlight.eraseData(streamIds)

    for (const stream of this.#streams.values()) {
      if (streamIds.has(stream.id)) {
        stream.withdraw()
        this.#builder.queue(stream)
      }
    }
  }

  /** The peer has abandoned its streams, so we fail every stream that it knew at the time. */
  #receiveAbandon(frame: Extract<StreamFrame, { kind: 'abandon' }>): void {
    // Stream ids only grow, so the peer knew the streams whose ids are below these two. If the
    // frame is about an earlier instance of us, it knew none of the streams that we have opened.
    const localIdLimit = frame.receiverInstance === this.#instance ? frame.receiverNextId : 0
    const remoteIdLimit = frame.senderNextId

    for (const stream of this.#streams.values()) {
      if (stream.id < (stream.isLocal ? localIdLimit : remoteIdLimit)) {
        this.#failAsLost(stream)
      }
    }

    this.#streams.skipRemoteIds(remoteIdLimit)
  }

  /**
   * Called when the link has abandoned its unacknowledged messages, which makes all streams fail.
   * An `abandon` frame notifies the peer once it is reachable again.
   */
  #abandonAll(): void {
    this.#inFlight.clear()
    this.#failAllAsLost()

    // On an unused link there is nothing to report.
    const { lastHeard } = this.#peerInstance
    if (this.#streams.hasHadStreams || lastHeard !== ANY_INSTANCE) {
      this.#builder.queueAbandon({
        kind: 'abandon',
        receiverInstance: lastHeard,
        senderNextId: this.#streams.nextLocalId,
        receiverNextId: this.#streams.nextRemoteId,
      })
    }

    // The peer may restart meanwhile, so we address `ANY_INSTANCE` until we hear from it again.
    this.#peerInstance.doubt()
  }

  #failAllAsLost(): void {
    for (const stream of this.#streams.values()) {
      this.#failAsLost(stream)
    }

    this.#builder.clearRefusals()
  }

  #failAsLost(stream: Stream): void {
    this.#forget(stream)
    this.#fail(stream.id, 'both', { why: 'lost' })
  }

  #forgetIfFinished(stream: Stream): void {
    if (stream.isFinished) {
      this.#forget(stream)
    }
  }

  #forget(stream: Stream): void {
    if (!this.#streams.delete(stream)) {
      return
    }

    stream.closeSending()
    stream.releaseWindow()
    this.#builder.forget(stream)
  }

  // ---- to the lane ------------------------------------------------------------------------------

  /** Runs after every input, and sends as many messages as fit into the lane. */
  #sendMessages(nowMs: number): void {
    // Holding data back would leave an empty lane idle.
    if (this.#inFlight.isEmpty) {
      this.#holdRemainderUntilMs = undefined
    }

    for (let vacancy = this.#inFlight.vacancy; vacancy; vacancy = this.#inFlight.vacancy) {
      const built = this.#builder.next(this.#instance, this.#peerInstance.address, {
        bytesMax: vacancy.messageBytesMax,
        // While the lane is busy, small writes wait so that they can be coalesced.
        mayCoalesce: this.#holdRemainderUntilMs !== undefined || vacancy.isHalfFull,
        allowsEmpty: this.#mustSendInstance,
      })
      if (built === undefined) {
        return
      }

      this.#mustSendInstance = false
      this.#send(built, vacancy, nowMs)
    }
  }

  #send(built: BuiltMessage, { connection, messageBytesMax }: Vacancy, nowMs: number): void {
    const { message, senders, drained, controlSenders } = built
    if (message.length === messageBytesMax) {
      this.#holdRemainderUntilMs = nowMs + COALESCE_MS
    }

    const sendId = this.#inFlight.add(message, connection, senders, nowMs)
    this.#emit({ kind: 'send', sendId, message, connection })

    for (const stream of drained) {
      this.#emit({ kind: 'drained', stream: stream.id })
    }

    // A control frame, such as `confirm`, may be the last thing that a stream had to send.
    for (const stream of controlSenders) {
      this.#forgetIfFinished(stream)
    }
  }

  #fail(streamId: number, half: 'sending' | 'receiving' | 'both', failure: StreamFailure): void {
    this.#emit({ kind: 'failed', stream: streamId, half, failure })
  }

  #drop(reason: DropReason): void {
    this.#emit({ kind: 'drop', reason })
  }

  #emit(effect: StreamsEffect): void {
    this.#effects.push(effect)
  }
}

/** True if the frame concerns a direction of the stream that has already ended on our side. */
function isForEndedHalf({ kind }: StreamFrame, stream: Stream): boolean {
  switch (kind) {
    case 'data':
    case 'end':
    case 'reset':
      return stream.receiving === 'done'

    case 'confirm':
    case 'stop':
    case 'window':
      return stream.sending === 'done'

    default:
      return false
  }
}
