// Multiplexes the byte streams of one link over its `streams` *lane*, one of the link's reliable
// and ordered message sequences. This machine adds flow control per stream and fair scheduling
// between streams, much as QUIC does. client/core/streams/link-streams.ts feeds it the
// application's calls and the peer's messages, and performs its effects.
//
// Each side has a random instance number. When the peer's number changes, we know that the peer has
// restarted and lost its streams. stream.ts holds the state of one stream, stream-table.ts numbers
// the streams, and message-builder.ts decides what goes into each message. See README.md.
//
// Invariants
// 1. The bytes of a stream are sent once and in order.
// 2. A stream never has more unread bytes than its window.
// 3. A blocked stream does not slow down the others.
// 4. Each stream has at most one pending control frame of each kind, so the number of pending
//    frames is bounded.
// 5. If one side abandons a stream, the other side finds out: from a frame for that stream, from an
//    `over` frame, or from a new instance number.
// 6. A stream's sending side is `acknowledged` only if the peer has accepted the stream, has
//    received all its bytes, and had not stopped reading. The link's own acknowledgement proves
//    none of that.

import { unlessMalformed } from '../base/basic-codecs.ts'
import type { DropReason } from '../base/drops.ts'
import type { Machine } from '../base/machine-interface.ts'
import { decodeStreams, type StreamFrame } from './frames.ts'
import type {
  StreamFailure,
  StreamsEffect,
  StreamsInput,
  StreamsOptions,
} from './host-interface.ts'
import { STREAMS_MESSAGE_BYTES_MAX } from './limits.ts'
import { type BuiltMessage, MessageBuilder } from './message-builder.ts'
import type { Stream } from './stream.ts'
import { StreamTable } from './stream-table.ts'
import { UnsettledMessages } from './unsettled-messages.ts'

export type { StreamFailure, StreamsEffect, StreamsInput } from './host-interface.ts'

/**
 * In place of the receiver's instance number, this addresses whichever instance gets the message.
 */
const ANY_INSTANCE = 0

export class StreamsMachine implements Machine<StreamsInput, StreamsEffect> {
  /**
   * Set after a full message has been sent. The remainder of that write waits until this time, so
   * that it can share a message with the next write. Without this delay, every write of 64 KiB
   * would need two messages.
   */
  wakeAtMs: number | undefined
  readonly #instance: number
  readonly #streams: StreamTable
  readonly #builder = new MessageBuilder()
  readonly #unsettled = new UnsettledMessages()
  /**
   * When the peer last sent us a message of the maximum size, which indicates that it has more data
   * queued.
   */
  #peerBusyAtMs = Number.NEGATIVE_INFINITY
  #peerInstance: number | undefined
  /** True if the peer has sent anything since we last abandoned all streams. */
  #isPeerActive = false
  /** True if we must send our instance number to the peer, even when there is no data to send. */
  #mustSendInstance = false
  #effects: StreamsEffect[] = []

  constructor({ instance, even }: StreamsOptions) {
    this.#instance = instance
    this.#streams = new StreamTable({ even })
  }

  get openStreams(): number {
    return this.#streams.size
  }

  /** Allocates the number of a new stream, or returns undefined if too many are open. */
  reserve(): number | undefined {
    return this.#streams.addLocal()?.id
  }

  isOpen(stream: number): boolean {
    return this.#streams.get(stream) !== undefined
  }

  isFull(stream: number): boolean {
    return this.#streams.get(stream)?.isFull === true
  }

  /** Returns the number of bytes waiting to be sent and the number waiting to be read. */
  heldBytes(stream: number): { readonly pending: number; readonly unread: number } {
    const found = this.#streams.get(stream)
    return { pending: found?.pendingBytes ?? 0, unread: found?.unreadBytes ?? 0 }
  }

  /**
   * Returns when the stream last made progress. The stream's timeout is measured from that time.
   * While a stream waits behind other streams, their progress counts as its own, so that many
   * transfers can share a slow link without timing out. If `expectsData` is true, the same applies
   * while the stream's incoming data waits behind other streams at the peer.
   */
  progressAtMs(id: number, expectsData: boolean): number {
    const stream = this.#streams.get(id)
    if (stream === undefined) {
      return Number.NEGATIVE_INFINITY
    }

    const sentAtMs = this.#unsettled.progressAtMs(stream)

    // If it is waiting for data, an `accept` or a `confirm`, that may be queued behind the peer's
    // other streams. Any full-sized message from the peer then counts as its progress too.
    const isInTheirQueue = expectsData || !stream.isAccepted || stream.sending === 'unconfirmed'
    return isInTheirQueue ? Math.max(sentAtMs, this.#peerBusyAtMs) : sentAtMs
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
        if (input.message.length === STREAMS_MESSAGE_BYTES_MAX) {
          this.#peerBusyAtMs = nowMs
        }
        return this.#receiveMessage(input.message)

      case 'settled':
        return this.#unsettled.settle(input.token, nowMs)

      case 'abandoned':
        return this.#abandonAll()

      case 'wake':
        this.wakeAtMs = undefined
        return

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

    if (message.from !== this.#peerInstance) {
      this.#onPeerInstanceChanged(message.from)
    }

    this.#isPeerActive = true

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

  /**
   * Handles a change of the peer's instance number, which means that the peer has restarted and
   * lost its streams. If we had already abandoned all streams, the streams opened since then are
   * kept, because their frames were not addressed to a particular instance.
   */
  #onPeerInstanceChanged(peer: number): void {
    if (this.#peerInstance !== undefined && this.#isPeerActive) {
      this.#failAllAsLost()
    }

    this.#peerInstance = peer
    this.#streams.resetRemoteIds()
    this.#mustSendInstance = true
  }

  #receiveFrame(frame: StreamFrame): void {
    if (frame.kind === 'over') {
      return this.#receiveOver(frame)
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

  #receiveOpen(id: number, label: string): void {
    switch (this.#streams.addRemote(id)) {
      case 'added':
        return this.#emit({ kind: 'opened', stream: id, label })

      case 'not-theirs':
        return this.#drop('unexpected')

      case 'duplicate':
        return this.#drop('duplicate')

      case 'too-many':
        this.#drop('over-window')
        return this.#builder.queueRefusal(id, 'too-many')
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

  /** The peer has abandoned its streams, so we fail every stream that it knew at the time. */
  #receiveOver(frame: Extract<StreamFrame, { kind: 'over' }>): void {
    // The frame's field names are from the peer's point of view. Its limit for our streams does not
    // apply if it refers to another instance.
    const remoteBelow = frame.mineBelow
    const localBelow = frame.instance === this.#instance ? frame.yoursBelow : 0

    for (const stream of this.#streams.values()) {
      if (stream.id < (stream.isLocal ? localBelow : remoteBelow)) {
        this.#failAsLost(stream)
      }
    }

    this.#streams.skipRemoteIds(remoteBelow)
  }

  /**
   * Called when the link has abandoned its unacknowledged messages, which makes all streams fail.
   * An `over` frame notifies the peer once it is reachable again.
   */
  #abandonAll(): void {
    this.#unsettled.clear()
    this.#failAllAsLost()

    // On an unused link there is nothing to report.
    if (this.#streams.hasHadStreams || this.#peerInstance !== undefined) {
      this.#builder.queueOver({
        kind: 'over',
        instance: this.#peerInstance ?? ANY_INSTANCE,
        mineBelow: this.#streams.nextLocalId,
        yoursBelow: this.#streams.nextRemoteId,
      })
    }

    this.#isPeerActive = false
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
    if (this.#unsettled.isEmpty) {
      this.wakeAtMs = undefined
    }

    while (!this.#unsettled.isFull) {
      // While the lane is busy, small writes wait so that they can be coalesced.
      const mayCoalesce = this.wakeAtMs !== undefined || this.#unsettled.isHalfFull

      // After we have abandoned all streams, the peer may have restarted under a new number. Until
      // we hear from it again, we therefore address our messages to any instance.
      const knownPeer = this.#isPeerActive ? this.#peerInstance : undefined
      const options = { mayCoalesce, allowsEmpty: this.#mustSendInstance }
      const built = this.#builder.next(this.#instance, knownPeer ?? ANY_INSTANCE, options)
      if (built === undefined) {
        return
      }

      this.#mustSendInstance = false
      this.#send(built, nowMs)
    }
  }

  #send({ message, senders, drained, maybeEnded }: BuiltMessage, nowMs: number): void {
    if (message.length === STREAMS_MESSAGE_BYTES_MAX) {
      this.wakeAtMs = nowMs + 1
    }

    const token = this.#unsettled.add(message.length, senders)
    this.#emit({ kind: 'send', token, message })

    for (const stream of drained) {
      this.#emit({ kind: 'drained', stream })
    }

    for (const stream of maybeEnded) {
      this.#forgetIfFinished(stream)
    }
  }

  #fail(stream: number, half: 'sending' | 'receiving' | 'both', failure: StreamFailure): void {
    this.#emit({ kind: 'failed', stream, half, failure })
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
