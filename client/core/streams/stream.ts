// One byte stream to a peer, as a ReadableStream and a WritableStream. The streams machine
// (protocol/core/streams/machine.ts) does the framing and the flow control. This class turns reads
// and writes into inputs for that machine, and link-streams.ts calls it with the machine's events.
// The two directions end separately, and `#sending` and `#receiving` hold their states.
//
// A timer runs only while an operation is waiting for the peer, so an idle stream can stay open
// indefinitely. When the timer fires, it checks when the stream last made progress, and either
// keeps waiting or fails the stream on both sides.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { DEFAULT_TIMEOUT_MS, RECONNECT_GRACE_MS } from '../../../protocol/core/base/timeouts.ts'
import type { Share } from '../../../protocol/core/base/traffic.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import type { StreamRefusal } from '../../../protocol/core/streams/frames.ts'
import { STREAM_PENDING_BYTES_MAX } from '../../../protocol/core/streams/limits.ts'
import type { StreamsInput } from '../../../protocol/core/streams/machine.ts'
import type { ByteStream } from '../api.ts'
import { type Alarm, nowMs, setAlarm } from '../base/clock.ts'
import { checkOptions } from '../base/options.ts'
import type { CallLimits } from '../base/within.ts'
import { ByteQueue } from './byte-queue.ts'
import type { Remote } from './remote.ts'
import {
  abortedError,
  CODE_MAX,
  isResetCode,
  resetError,
  TIMED_OUT,
  toResetCode,
} from './reset-codes.ts'

/** A stream to a peer. Its label tells the receiver what it is for. */
export interface WaypostStream extends ByteStream {
  readonly peer: PeerId
  readonly label: string
  /** The traffic class of the data that this side writes. Default: `bulk`. */
  share: Share
}

/**
 * Maximum number of written bytes in the queue. The queue holds two messages, so the second is
 * ready as soon as the first has been sent.
 */
const WRITE_AHEAD_BYTES = 128 * 1024

/** What a stream needs from the `LinkStreams` that it belongs to. */
export interface StreamPort {
  readonly remote: Pick<Remote, 'hasLeft' | 'probe' | 'siblings'>
  dispatch(input: StreamsInput): void
  /** True if the stream has so much unsent data that a writer must wait. */
  isFull(stream: number): boolean
  progressAtMs(stream: number, expectsData: boolean): number
  isReachable(): boolean
  /**
   * Asks the traffic shaper, which enforces bandwidth limits. Resolves to the number of bytes that
   * may be written now. Returns undefined if all of them may be written immediately.
   */
  requestTurn(share: Share, bytes: number): Promise<number> | undefined
  /** Forgets the stream, once both directions have ended. */
  release(stream: PeerStream): void
}

/**
 * Only the writes of a `channel` stream time out, because features and file transfers have their
 * own deadlines. Only a `file` stream never changes what it has written, so that needs no copy.
 */
type Purpose = 'feature' | 'channel' | 'file'

export class PeerStream implements WaypostStream {
  readonly id: number
  readonly peer: PeerId
  readonly label: string
  readonly writable: WritableStream<Uint8Array>
  /** The part of the bandwidth that the stream draws on. */
  share: Share = 'bulk'

  #readable: ReadableStream<Uint8Array<ArrayBuffer>>
  #purpose: Purpose = 'feature'
  #room: string | undefined
  /** Undefined unless the application has chosen a timeout. */
  #timeoutMs: number | undefined
  /**
   * Removes the listener that `limit` has added to the caller's signal. That is necessary when the
   * stream ends, because one signal may outlive many streams.
   */
  #removeAbortListener: (() => void) | undefined
  readonly #port: StreamPort
  readonly #received = new ByteQueue()
  /** True while a reader waits for data. */
  #isReaderWaiting = false
  #readController!: ReadableStreamDefaultController<Uint8Array<ArrayBuffer>>
  #writeController!: WritableStreamDefaultController
  /** A write that is waiting for buffer space, or a close that is waiting for confirmation. */
  #pendingWrite: PromiseWithResolvers<void> | undefined
  /** `arrived` means that we have all data, and `over` that it has been read or cancelled. */
  #receiving: 'open' | 'arrived' | 'over' | 'failed' = 'open'
  #sending: 'open' | 'over' = 'open'
  /** Why the sending direction has failed. */
  #error: WaypostError | undefined
  #isAccepted = false
  /** Set while `untilAccepted` waits. */
  #accepting: PromiseWithResolvers<void> | undefined

  constructor(id: number, peer: PeerId, label: string, port: StreamPort) {
    this.id = id
    this.peer = peer
    this.label = label
    this.#port = port
    this.#readable = new ReadableStream<Uint8Array<ArrayBuffer>>(
      {
        start: (controller) => {
          this.#readController = controller
        },
        pull: () => this.#pull(),
        cancel: (reason) => this.#cancel(toResetCode(reason)),
      },
      // Do not read ahead. The flow control window is the buffer, and it reopens only as the
      // application reads.
      { highWaterMark: 0 },
    )

    this.writable = new WritableStream<Uint8Array>(
      {
        start: (controller) => {
          this.#writeController = controller
        },
        write: (chunk) => this.#write(chunk),
        close: () => this.#close(),
        abort: (reason) => this.#abort(toResetCode(reason)),
      },
      { highWaterMark: WRITE_AHEAD_BYTES, size: (chunk?: Uint8Array) => chunk?.byteLength ?? 0 },
    )
  }

  get readable(): ReadableStream<Uint8Array<ArrayBuffer>> {
    return this.#readable
  }

  /** The room that the stream belongs to. The stream ends when that room is closed. */
  get room(): string | undefined {
    return this.#room
  }

  /** Marks this as a stream of the application's channels. */
  assign(room: string, purpose: 'channel' | 'file'): void {
    this.#room = room
    this.#purpose = purpose
  }

  /**
   * Replaces `readable` with a new stream of the bytes that `reader` has not read yet, because
   * `new Response()` refuses a stream that has been read from.
   */
  continueAfter(reader: ReadableStreamDefaultReader<Uint8Array<ArrayBuffer>>): void {
    this.#readable = new ReadableStream(
      {
        pull: async (controller) => {
          const chunk = await reader.read()
          if (chunk.done) {
            controller.close()
          } else {
            controller.enqueue(chunk.value)
          }
        },
        cancel: (reason) => reader.cancel(reason),
      },
      { highWaterMark: 0 },
    )
  }

  get timeoutMs(): number {
    return this.#timeoutMs ?? DEFAULT_TIMEOUT_MS
  }

  set timeoutMs(timeoutMs: number) {
    checkOptions('stream', { timeoutMs }, ['timeoutMs'])
    this.#timeoutMs = timeoutMs
  }

  /** True if the incoming direction has failed, so that there is nothing to read. */
  get hasFailed(): boolean {
    return this.#receiving === 'failed'
  }

  get remote(): StreamPort['remote'] {
    return this.#port.remote
  }

  /** Returns when the stream last made progress. For `expectsData`, see `watch`. */
  progressAtMs(expectsData: boolean): number {
    return this.#port.progressAtMs(this.id, expectsData)
  }

  // ---- timeouts ---------------------------------------------------------------------------------

  /** Applies a call's timeout and signal to the stream for the rest of its lifetime. */
  limit({ timeoutMs, signal }: Pick<CallLimits, 'timeoutMs' | 'signal'>): void {
    this.#timeoutMs = timeoutMs

    if (signal === undefined) {
      return
    }

    const abort = () => this.#discard(abortedError(signal), 0)

    if (signal.aborted) {
      return abort()
    }

    const isOver = this.#sending === 'over' && this.#receiving !== 'open'
    if (isOver) {
      return
    }

    signal.addEventListener('abort', abort)
    this.#removeAbortListener = () => signal.removeEventListener('abort', abort)
  }

  /**
   * Fails the stream with `timeout` if it makes no progress while `waiting` is pending. `waiting`
   * must reject when the stream fails. Set `expectsData` when waiting for bytes that the peer has
   * announced, rather than for a decision by its application.
   */
  watch<T>(waiting: Promise<T>, problem: string, { expectsData = false } = {}): Promise<T> {
    const beganAtMs = nowMs()
    const check = () => {
      const progressAtMs = Math.max(beganAtMs, this.progressAtMs(expectsData))

      // While the peer is reconnecting, we extend the default timeout. Otherwise the stream would
      // fail before the peer's grace period ends.
      const isReconnecting = this.#timeoutMs === undefined && !this.#port.isReachable()
      const limitMs = this.timeoutMs + (isReconnecting ? RECONNECT_GRACE_MS : 0)
      if (nowMs() < progressAtMs + limitMs) {
        alarm = setAlarm(progressAtMs + limitMs, check)
      } else {
        this.breakOff(new WaypostError('timeout', `${problem} for ${limitMs} ms`), TIMED_OUT)
      }
    }

    let alarm: Alarm = setAlarm(beganAtMs + this.timeoutMs, check)
    return waiting.finally(() => alarm.cancel())
  }

  // ---- accepting and aborting -------------------------------------------------------------------

  /** Resolves when the peer has accepted the stream that we opened. */
  async untilAccepted(): Promise<void> {
    if (this.#isAccepted) {
      return
    }

    if (this.#error !== undefined) {
      throw this.#error
    }

    this.#accepting = Promise.withResolvers()
    await this.watch(this.#accepting.promise, 'the peer did not answer')
  }

  /** Accepts the stream, which guarantees to the peer that the application will receive it. */
  accept(): void {
    this.#port.dispatch({ kind: 'accept', stream: this.id })
  }

  refuse(reason: StreamRefusal): void {
    this.#port.dispatch({ kind: 'refuse', stream: this.id, reason })
    this.breakOff(new WaypostError('declined', `the stream was refused by this side (${reason})`))
  }

  reset(code = 0): void {
    if (!isResetCode(code)) {
      throw new RangeError(`reset: the code must be a whole number from 0 to ${CODE_MAX}`)
    }

    const options = { cause: code, hint: '`cause` is the code that was passed to `reset()`.' }
    this.#discard(resetError('the stream was reset by this side', options), code)
  }

  /**
   * Aborts both directions and notifies the peer. If all incoming data has already arrived, it
   * stays readable, because we have acknowledged it.
   */
  breakOff(error: WaypostError, code = 0): void {
    this.#port.dispatch({ kind: 'reset', stream: this.id, code })
    this.#port.dispatch({ kind: 'stop', stream: this.id, code })
    this.fail('both', error)
  }

  /**
   * Aborts the stream at the application's request, and discards unread data even if all of it has
   * already arrived.
   */
  #discard(error: WaypostError, code: number): void {
    // `fail` leaves a direction alone once its data has arrived, so we reopen it first.
    if (this.#receiving === 'arrived') {
      this.#receiving = 'open'
    }

    this.breakOff(error, code)
  }

  // ---- events of the streams machine ------------------------------------------------------------

  /** The peer has accepted the stream that we opened. */
  onAccepted(): void {
    this.#isAccepted = true
    this.#accepting?.resolve()
  }

  onData(bytes: Uint8Array<ArrayBuffer>): void {
    if (this.#receiving !== 'open') {
      return
    }

    if (this.#isReaderWaiting) {
      this.#enqueue(bytes)
    } else {
      this.#received.push(bytes)
    }
  }

  /** The peer has finished writing. The readable closes once everything has been read. */
  onEnded(): void {
    if (this.#receiving !== 'open') {
      return
    }

    this.#receiving = 'arrived'
    this.#closeIfRead()
    this.#releaseIfOver()
  }

  /** There is buffer space again, so a waiting write may finish. */
  onDrained(): void {
    this.#pendingWrite?.resolve()
    this.#pendingWrite = undefined
  }

  /** The peer has confirmed all of our data, and its end. */
  onAcknowledged(): void {
    if (this.#sending === 'over') {
      return
    }

    this.#sending = 'over'
    this.onDrained()
    this.#releaseIfOver()
  }

  fail(half: 'sending' | 'receiving' | 'both', error: WaypostError): void {
    const affectsSending = half !== 'receiving'
    if (affectsSending && this.#sending === 'open') {
      this.#sending = 'over'
      this.#error = error
      this.#accepting?.reject(error)
      this.#pendingWrite?.reject(error)
      this.#pendingWrite = undefined
      this.#writeController.error(error)
    }

    const affectsReceiving = half !== 'sending'
    if (affectsReceiving && this.#receiving === 'open') {
      this.#receiving = 'failed'
      this.#received.clear()
      this.#readController.error(error)
    }

    this.#releaseIfOver()
  }

  // ---- reading ----------------------------------------------------------------------------------

  #pull(): void {
    const bytes = this.#received.shift()
    if (bytes === undefined) {
      this.#isReaderWaiting = true
    } else {
      this.#enqueue(bytes)
    }

    this.#closeIfRead()
  }

  /** Hands bytes to the reader, and tells the machine, which then lets the peer send more. */
  #enqueue(bytes: Uint8Array<ArrayBuffer>): void {
    this.#isReaderWaiting = false
    const { length } = bytes // Read the length first, because the reader may transfer the buffer.
    this.#readController.enqueue(bytes)
    this.#port.dispatch({ kind: 'read', stream: this.id, bytes: length })
  }

  #closeIfRead(): void {
    if (this.#receiving !== 'arrived' || !this.#received.isEmpty) {
      return
    }

    this.#receiving = 'over'
    this.#readController.close()
  }

  #cancel(code: number): void {
    this.#receiving = 'over'
    this.#received.clear()
    this.#port.dispatch({ kind: 'stop', stream: this.id, code })
    this.#releaseIfOver()
  }

  // ---- writing ----------------------------------------------------------------------------------

  #write(chunk: unknown): Promise<void> | undefined {
    const bytes = toBytes(chunk)
    const turn = bytes.length === 0 ? undefined : this.#port.requestTurn(this.share, bytes.length)
    return turn === undefined ? this.#writeNow(bytes) : this.#writeInTurns(bytes, turn)
  }

  /** Writes the bytes in the portions that the traffic shaper grants. */
  async #writeInTurns(bytes: Uint8Array, firstTurn: Promise<number>): Promise<void> {
    let turn: Promise<number> | undefined = firstTurn
    let offset = 0

    while (offset < bytes.length) {
      const grantedBytes: number = (await turn) ?? bytes.length
      if (this.#sending === 'over') {
        throw this.#error
      }

      const part = bytes.subarray(offset, offset + grantedBytes)
      await this.#writeNow(part)
      offset += part.length

      if (offset < bytes.length) {
        turn = this.#port.requestTurn(this.share, bytes.length - offset)
      }
    }
  }

  /** Passes the bytes to the machine. Returns a promise only if the writer has to wait. */
  #writeNow(bytes: Uint8Array): Promise<void> | undefined {
    // The application may reuse its array once this write has resolved. A write resolves when at
    // most `STREAM_PENDING_BYTES_MAX` are still unsent, so only that many bytes at the end have to
    // be copied. The rest is passed to the machine as a view.
    const tailBytes = this.#purpose === 'file' ? 0 : STREAM_PENDING_BYTES_MAX
    const tailStart = Math.max(0, bytes.length - tailBytes)
    if (tailStart > 0) {
      this.#port.dispatch({ kind: 'write', stream: this.id, bytes: bytes.subarray(0, tailStart) })
    }

    if (tailBytes > 0) {
      this.#port.dispatch({ kind: 'write', stream: this.id, bytes: bytes.slice(tailStart) })
    }

    if (this.#sending === 'over' || !this.#port.isFull(this.id)) {
      return undefined
    }

    return this.#waitForPeer('the peer took no more data')
  }

  #close(): Promise<void> | undefined {
    if (this.#sending === 'over') {
      return undefined
    }

    const acknowledged = this.#waitForPeer('the peer did not take the rest of the data')
    this.#port.dispatch({ kind: 'end', stream: this.id })
    return acknowledged
  }

  #waitForPeer(problem: string): Promise<void> {
    this.#pendingWrite = Promise.withResolvers()
    const { promise } = this.#pendingWrite
    return this.#purpose === 'channel' ? this.watch(promise, problem) : promise
  }

  #abort(code: number): void {
    this.#sending = 'over'
    this.#pendingWrite = undefined
    this.#port.dispatch({ kind: 'reset', stream: this.id, code })
    this.#releaseIfOver()
  }

  #releaseIfOver(): void {
    if (this.#sending === 'open' || this.#receiving === 'open') {
      return
    }

    this.#removeAbortListener?.()
    this.#port.release(this)
  }
}

/** Returns a plain Uint8Array, because `slice` of Node's Buffer does not copy. */
function toBytes(chunk: unknown): Uint8Array {
  if (chunk instanceof ArrayBuffer) {
    return new Uint8Array(chunk)
  }

  if (ArrayBuffer.isView(chunk)) {
    return new Uint8Array(chunk.buffer, chunk.byteOffset, chunk.byteLength)
  }

  throw new TypeError('a stream takes bytes: a Uint8Array, another view, or an ArrayBuffer')
}
