// One byte stream to a peer, as a ReadableStream and a WritableStream. The streams machine
// (protocol/core/streams/machine.ts) does the framing and the flow control. This class turns reads
// and writes into inputs for that machine, and link-streams.ts calls it with the machine's events.
//
// The two directions normally end separately. These methods end them early:
//
//   fail      makes our own reads or writes reject, without telling the peer
//   abort     fails both and tells the peer. Incoming data stays readable if it has all arrived
//   discard   does the same, and drops that data too
//   reset     is the application's way to `discard`
//   refuse    is an `abort` in answer to a stream that the peer has opened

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
import { ByteQueue } from './byte-queue.ts'
import type { RemoteWatcher } from './remote.ts'

/**
 * Maximum number of written bytes that the WritableStream holds. That is two messages, so
 * the second is ready as soon as the first has been sent.
 */
const WRITE_AHEAD_BYTES = 128 * 1024

type Bytes = Uint8Array<ArrayBuffer>

type ReadState =
  /** The peer may send more. */
  | { readonly kind: 'open' }
  /** We have all data, but some of it is unread. */
  | { readonly kind: 'arrived' }
  /** The application has read everything, or has cancelled. */
  | { readonly kind: 'done' }
  | { readonly kind: 'failed'; readonly error: unknown }

type WriteState =
  | { readonly kind: 'open' }
  /** The peer has confirmed all data, or the application has aborted. */
  | { readonly kind: 'done' }
  | { readonly kind: 'failed'; readonly error: unknown }

/** A stream to a peer. Its label tells the receiver what it is for. */
export interface WaypostStream extends ByteStream {
  readonly peer: PeerId
  readonly label: string
  /** The traffic class of the data that this side writes. Default: `bulk`. */
  share: Share
}

/** The timeout and the signal of the call that has opened a stream. */
export interface StreamLimits {
  readonly timeoutMs?: number | undefined
  readonly signal?: AbortSignal | undefined
}

/** What a stream needs from the `LinkStreams` that it belongs to. */
export interface StreamPort {
  /** Tells whether the other end is still there. */
  readonly remote: RemoteWatcher
  dispatch(input: StreamsInput): void
  /** True if the stream has so much unsent data that a writer must wait. */
  isFull(streamId: number): boolean
  progressAtMs(streamId: number, expectsData: boolean): number
  isReachable(): boolean
  /**
   * Resolves to the number of bytes that the bandwidth limit allows now. Returns undefined if all
   * of them may be written immediately.
   */
  waitForBandwidth(share: Share, bytes: number): Promise<number> | undefined
  /** Forgets the stream, once both directions have ended. */
  release(stream: PeerStream): void
}

export class PeerStream implements WaypostStream {
  readonly id: number
  readonly peer: PeerId
  readonly label: string
  readonly writable: WritableStream<Uint8Array>
  /** The part of the bandwidth that the stream draws on. */
  share: Share = 'bulk'

  readonly #port: StreamPort
  /** Settles when the peer accepts a stream that we have opened, or the stream fails first. */
  readonly #acceptance = Promise.withResolvers<void>()
  #readable: ReadableStream<Bytes>
  #room: string | undefined
  /** Undefined unless the application has chosen a timeout. */
  #chosenTimeoutMs: number | undefined
  /** False for the streams of features and of files, whose writers have deadlines of their own. */
  #writesTimeOut = false
  /** Called when the stream ends, because the caller's signal may outlive many streams. */
  #removeAbortListener: (() => void) | undefined

  #readState: ReadState = { kind: 'open' }
  #readController!: ReadableStreamDefaultController<Bytes>
  /** The bytes that have arrived, until the application reads them. */
  readonly #unread = new ByteQueue()
  #isReaderWaiting = false

  #writeState: WriteState = { kind: 'open' }
  #writeController!: WritableStreamDefaultController
  #copiesWrites = true
  /** A write that waits for space in the queue, or a close that waits for confirmation. */
  #waitingWrite: PromiseWithResolvers<void> | undefined

  constructor(id: number, peer: PeerId, label: string, port: StreamPort) {
    this.id = id
    this.peer = peer
    this.label = label
    this.#port = port

    this.#readable = new ReadableStream<Bytes>(
      {
        start: (controller) => {
          this.#readController = controller
        },
        pull: () => this.#pull(),
        cancel: (reason) => this.#cancelReading(reason),
      },
      // Do not read ahead, because the peer may send more only as the application reads.
      { highWaterMark: 0 },
    )

    this.writable = new WritableStream<Uint8Array>(
      {
        start: (controller) => {
          this.#writeController = controller
        },
        write: (chunk) => this.#write(chunk),
        close: () => this.#closeWriting(),
        abort: (reason) => this.#abortWriting(reason),
      },
      { highWaterMark: WRITE_AHEAD_BYTES, size: (chunk?: Uint8Array) => chunk?.byteLength ?? 0 },
    )

    this.#acceptance.promise.catch(() => {}) // The readable and the writable report the error too.
  }

  get readable(): ReadableStream<Bytes> {
    return this.#readable
  }

  /** The room that the stream belongs to. The stream ends when that room is closed. */
  get room(): string | undefined {
    return this.#room
  }

  /**
   * Marks this as a stream of the application, and not of a feature. Unless it carries a file, its
   * writes can then time out. A file's writes need no copy, because an upload never changes them.
   */
  bindToRoom(room: string, { isFile }: { readonly isFile: boolean }): void {
    this.#room = room
    this.#writesTimeOut = !isFile
    this.#copiesWrites = !isFile
  }

  /**
   * Replaces `readable` with a new stream of the bytes that `reader` has not read yet, because
   * `new Response()` refuses a stream that has been read from.
   */
  renewReadable(reader: ReadableStreamDefaultReader<Bytes>): void {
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
    return this.#chosenTimeoutMs ?? DEFAULT_TIMEOUT_MS
  }

  set timeoutMs(timeoutMs: number) {
    checkOptions('stream', { timeoutMs }, ['timeoutMs'])
    this.#chosenTimeoutMs = timeoutMs
  }

  /** Why the incoming direction has failed, or undefined if it has not. */
  get readError(): unknown {
    return this.#readState.kind === 'failed' ? this.#readState.error : undefined
  }

  get remote(): RemoteWatcher {
    return this.#port.remote
  }

  /** Announces how much will be written, so that the link can prepare for a large transfer. */
  expect(bytes: number): void {
    this.#port.dispatch({ kind: 'expect', bytes })
  }

  /** Returns when the stream last made progress. For `expectsData`, see `failIfStalled`. */
  progressAtMs(expectsData: boolean): number {
    return this.#port.progressAtMs(this.id, expectsData)
  }

  // ---- timeouts ---------------------------------------------------------------------------------

  /** Applies a call's timeout and signal to the stream for the rest of its lifetime. */
  applyCallLimits({ timeoutMs, signal }: StreamLimits): void {
    this.#chosenTimeoutMs = timeoutMs

    if (signal === undefined) {
      return
    }

    const discardStream = () => this.discard(abortedError(signal))

    if (signal.aborted) {
      return discardStream()
    }

    if (this.#hasEnded) {
      return
    }

    signal.addEventListener('abort', discardStream)
    this.#removeAbortListener = () => signal.removeEventListener('abort', discardStream)
  }

  /**
   * Fails the stream with `timeout` if it makes no progress while `waiting` is pending. `waiting`
   * must reject when the stream fails. Set `expectsData` when waiting for bytes that the peer has
   * announced, rather than for a decision by its application. No timer runs at other times, so an
   * idle stream can stay open indefinitely.
   */
  failIfStalled<T>(waiting: Promise<T>, problem: string, { expectsData = false } = {}): Promise<T> {
    const beganAtMs = nowMs()
    const check = () => {
      const progressAtMs = Math.max(beganAtMs, this.progressAtMs(expectsData))

      // While the peer is reconnecting, we extend the default timeout. Otherwise the stream would
      // fail before the peer's grace period ends.
      const extendsTimeout = this.#chosenTimeoutMs === undefined && !this.#port.isReachable()
      const limitMs = this.timeoutMs + (extendsTimeout ? RECONNECT_GRACE_MS : 0)
      if (nowMs() < progressAtMs + limitMs) {
        alarm = setAlarm(progressAtMs + limitMs, check)
      } else {
        this.abort(new WaypostError('timeout', `${problem} for ${limitMs} ms`), TIMED_OUT)
      }
    }

    let alarm: Alarm = setAlarm(beganAtMs + this.timeoutMs, check)
    return waiting.finally(() => alarm.cancel())
  }

  // ---- accepting and aborting -------------------------------------------------------------------

  /** Resolves when the peer has accepted the stream that we opened. */
  untilAccepted(): Promise<void> {
    return this.failIfStalled(this.#acceptance.promise, 'the peer did not answer')
  }

  onAccepted(): void {
    this.#acceptance.resolve()
  }

  /** Accepts the stream, which guarantees to the peer that the application will receive it. */
  accept(): void {
    this.#port.dispatch({ kind: 'accept', stream: this.id })
  }

  refuse(reason: StreamRefusal): void {
    this.#port.dispatch({ kind: 'refuse', stream: this.id, reason })
    this.abort(
      new WaypostError('declined', `the stream was refused by this side (${reason})`, {
        hint: 'Check your own listener for this channel.',
      }),
    )
  }

  reset(code = NO_REASON): void {
    if (!isResetCode(code)) {
      throw new RangeError(`reset: the code must be a whole number from 0 to ${CODE_MAX}`)
    }

    const options = { cause: code, hint: '`cause` is the code that was passed to `reset()`.' }
    this.discard(resetError('the stream was reset by this side', options), code)
  }

  /** The peer gets `code`, and our own reads and writes get `error`. */
  abort(error: unknown, code = NO_REASON): void {
    // For the machine, `reset` ends only our writing, and `stop` ends our reading.
    this.#port.dispatch({ kind: 'reset', stream: this.id, code })
    this.#port.dispatch({ kind: 'stop', stream: this.id, code })
    this.fail('both', error)
  }

  discard(error: unknown, code = NO_REASON): void {
    this.abort(error, code)

    if (this.#readState.kind === 'arrived') {
      this.#failReading(error)
    }
  }

  /** Fails the stream on our side only. */
  fail(half: 'sending' | 'receiving' | 'both', error: unknown): void {
    if (half !== 'receiving') {
      this.#acceptance.reject(error)
      this.#failWriting(error)
    }

    // Data that has all arrived stays readable, because we have acknowledged it.
    if (half !== 'sending' && this.#readState.kind === 'open') {
      this.#failReading(error)
    }

    this.#releaseIfEnded()
  }

  get #hasEnded(): boolean {
    return this.#writeState.kind !== 'open' && this.#readState.kind !== 'open'
  }

  #releaseIfEnded(): void {
    if (this.#hasEnded) {
      this.#removeAbortListener?.()
      this.#port.release(this)
    }
  }

  // ---- reading ----------------------------------------------------------------------------------

  onData(bytes: Bytes): void {
    if (this.#readState.kind !== 'open') {
      return
    }

    if (this.#isReaderWaiting) {
      this.#passToReader(bytes)
    } else {
      this.#unread.push(bytes)
    }
  }

  /** The peer has finished writing. The readable closes once everything has been read. */
  onEnded(): void {
    if (this.#readState.kind === 'open') {
      this.#readState = { kind: 'arrived' }
      this.#closeIfRead()
    }

    this.#releaseIfEnded()
  }

  #pull(): void {
    const bytes = this.#unread.shift()
    if (bytes === undefined) {
      this.#isReaderWaiting = true
    } else {
      this.#passToReader(bytes)
    }

    this.#closeIfRead()
  }

  #passToReader(bytes: Bytes): void {
    this.#isReaderWaiting = false
    const { length } = bytes // Read the length first, because the reader may transfer the buffer.
    this.#readController.enqueue(bytes)
    this.#port.dispatch({ kind: 'read', stream: this.id, bytes: length })
  }

  #closeIfRead(): void {
    if (this.#readState.kind === 'arrived' && this.#unread.isEmpty) {
      this.#readState = { kind: 'done' }
      this.#readController.close()
    }
  }

  #cancelReading(reason: unknown): void {
    this.#readState = { kind: 'done' }
    this.#unread.clear()
    this.#port.dispatch({ kind: 'stop', stream: this.id, code: toResetCode(reason) })
    this.#releaseIfEnded()
  }

  #failReading(error: unknown): void {
    this.#readState = { kind: 'failed', error }
    this.#unread.clear()
    this.#readController.error(error)
  }

  // ---- writing ----------------------------------------------------------------------------------
  //
  // A write waits for the bandwidth limit, if there is one, and then for space in the machine's
  // queue of unsent bytes.

  #write(chunk: unknown): Promise<void> | undefined {
    const bytes = toBytes(chunk)
    if (bytes === undefined) {
      // Throwing errors the WritableStream without calling `abort`, so we tell the peer ourselves.
      const error = new TypeError(
        'a stream takes bytes: a Uint8Array, another view, or an ArrayBuffer',
      )
      this.#abortWriting(error)
      throw error
    }

    const { length } = bytes
    const grant = length === 0 ? undefined : this.#port.waitForBandwidth(this.share, length)
    return grant === undefined ? this.#writeNow(bytes) : this.#writeInPortions(bytes, grant)
  }

  /** Writes the bytes in the portions that the bandwidth limit grants. */
  async #writeInPortions(bytes: Uint8Array, firstGrant: Promise<number>): Promise<void> {
    let grant: Promise<number> | undefined = firstGrant
    let offset = 0

    while (offset < bytes.length) {
      const grantedBytes: number = (await grant) ?? bytes.length
      if (this.#writeState.kind === 'failed') {
        throw this.#writeState.error
      }

      const portion = bytes.subarray(offset, offset + grantedBytes)
      await this.#writeNow(portion)
      offset += portion.length

      if (offset < bytes.length) {
        grant = this.#port.waitForBandwidth(this.share, bytes.length - offset)
      }
    }
  }

  /** Returns a promise only if the writer has to wait. */
  #writeNow(bytes: Uint8Array): Promise<void> | undefined {
    if (this.#copiesWrites) {
      this.#writeWithCopiedTail(bytes)
    } else {
      this.#queue(bytes)
    }

    const mustWait = this.#writeState.kind === 'open' && this.#port.isFull(this.id)
    return mustWait ? this.#waitForPeer('the peer took no more data') : undefined
  }

  /**
   * The application may reuse its array once its write has resolved. By then, at most
   * `STREAM_PENDING_BYTES_MAX` are still queued, so only that many bytes at the end need a copy.
   */
  #writeWithCopiedTail(bytes: Uint8Array): void {
    const tailStart = Math.max(0, bytes.length - STREAM_PENDING_BYTES_MAX)
    if (tailStart > 0) {
      this.#queue(bytes.subarray(0, tailStart))
    }

    this.#queue(bytes.slice(tailStart))
  }

  /** The machine queues the bytes without copying them. */
  #queue(bytes: Uint8Array): void {
    this.#port.dispatch({ kind: 'write', stream: this.id, bytes })
  }

  #closeWriting(): Promise<void> | undefined {
    if (this.#writeState.kind !== 'open') {
      return undefined
    }

    const acknowledged = this.#waitForPeer('the peer did not take the rest of the data')
    this.#port.dispatch({ kind: 'end', stream: this.id })
    return acknowledged
  }

  #waitForPeer(problem: string): Promise<void> {
    this.#waitingWrite = Promise.withResolvers()
    const { promise } = this.#waitingWrite
    return this.#writesTimeOut ? this.failIfStalled(promise, problem) : promise
  }

  /** The queue has space again, so a waiting write may finish. */
  onDrained(): void {
    this.#waitingWrite?.resolve()
    this.#waitingWrite = undefined
  }

  /** The peer has confirmed all of our data, and its end. */
  onAcknowledged(): void {
    if (this.#writeState.kind === 'open') {
      this.#writeState = { kind: 'done' }
      this.onDrained()
    }

    this.#releaseIfEnded()
  }

  #abortWriting(reason: unknown): void {
    this.#writeState = { kind: 'done' }
    this.#waitingWrite = undefined
    this.#port.dispatch({ kind: 'reset', stream: this.id, code: toResetCode(reason) })
    this.#releaseIfEnded()
  }

  #failWriting(error: unknown): void {
    if (this.#writeState.kind === 'open') {
      this.#writeState = { kind: 'failed', error }
      this.#waitingWrite?.reject(error)
      this.#waitingWrite = undefined
      this.#writeController.error(error)
    }
  }
}

/**
 * Returns a plain Uint8Array, because `slice` of Node's Buffer does not copy. Returns undefined if
 * the chunk does not consist of bytes.
 */
function toBytes(chunk: unknown): Uint8Array | undefined {
  if (chunk instanceof ArrayBuffer) {
    return new Uint8Array(chunk)
  }

  if (ArrayBuffer.isView(chunk)) {
    return new Uint8Array(chunk.buffer, chunk.byteOffset, chunk.byteLength)
  }

  return undefined
}

// ---- reset codes --------------------------------------------------------------------------------
//
// Either side can abort a stream by resetting it, which sends the peer a number as the reason.

/** The reset code that gives no reason. */
export const NO_REASON = 0
/** The reset code that tells the peer that we timed out. Applications use only lower codes. */
export const TIMED_OUT = 2 ** 32 - 1
const CODE_MAX = TIMED_OUT - 1

export function resetError(problem: string, options?: { readonly cause?: unknown }): WaypostError {
  return new WaypostError('reset', problem, {
    ...options,
    hint: 'The stream was aborted. `cause` holds the code, if any.',
  })
}

export function abortedError(signal: AbortSignal | undefined): WaypostError {
  return new WaypostError('aborted', 'the transfer was aborted', { cause: signal?.reason })
}

/**
 * Converts the reason for an abort or cancel into a reset code. The reason can be any value, but
 * only numbers can be sent to the peer.
 */
function toResetCode(reason: unknown): number {
  return isResetCode(reason) ? reason : NO_REASON
}

function isResetCode(value: unknown): value is number {
  return typeof value === 'number' && Number.isInteger(value) && value >= 0 && value <= CODE_MAX
}
