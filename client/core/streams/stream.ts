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
import type { StreamsInput } from '../../../protocol/core/streams/machine.ts'
import type { ByteStream } from '../api.ts'
import { type Alarm, nowMs, setAlarm } from '../base/clock.ts'
import { checkOptions } from '../base/options.ts'
import { ReceivingHalf } from './receiving-half.ts'
import type { RemoteWatcher } from './remote.ts'
import {
  abortedError,
  CODE_MAX,
  isResetCode,
  NO_REASON,
  resetError,
  TIMED_OUT,
  toResetCode,
} from './reset-codes.ts'
import { SendingHalf } from './sending-half.ts'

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
  readonly #receiving: ReceivingHalf
  readonly #sending: SendingHalf
  /** Settles when the peer accepts a stream that we have opened, or the stream fails first. */
  readonly #acceptance = Promise.withResolvers<void>()
  #readable: ReadableStream<Uint8Array<ArrayBuffer>>
  #room: string | undefined
  /** Undefined unless the application has chosen a timeout. */
  #chosenTimeoutMs: number | undefined
  /** False for the streams of features and of files, whose writers have deadlines of their own. */
  #writesTimeOut = false
  /** Called when the stream ends, because the caller's signal may outlive many streams. */
  #removeAbortListener: (() => void) | undefined

  constructor(id: number, peer: PeerId, label: string, port: StreamPort) {
    this.id = id
    this.peer = peer
    this.label = label
    this.#port = port

    this.#receiving = new ReceivingHalf({
      onRead: (bytes) => port.dispatch({ kind: 'read', stream: id, bytes }),
      onCancel: (reason) => {
        port.dispatch({ kind: 'stop', stream: id, code: toResetCode(reason) })
        this.#releaseIfEnded()
      },
    })

    this.#sending = new SendingHalf({
      waitForBandwidth: (byteCount) => port.waitForBandwidth(this.share, byteCount),
      write: (bytes) => port.dispatch({ kind: 'write', stream: id, bytes }),
      isFull: () => port.isFull(id),
      end: () => port.dispatch({ kind: 'end', stream: id }),
      reset: (reason) => {
        port.dispatch({ kind: 'reset', stream: id, code: toResetCode(reason) })
        this.#releaseIfEnded()
      },
      limitWait: (waiting, problem) =>
        this.#writesTimeOut ? this.failIfStalled(waiting, problem) : waiting,
    })

    this.#readable = this.#receiving.readable
    this.writable = this.#sending.writable
    this.#acceptance.promise.catch(() => {}) // The readable and the writable report the error too.
  }

  get readable(): ReadableStream<Uint8Array<ArrayBuffer>> {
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

    if (isFile) {
      this.#sending.stopCopyingWrites()
    }
  }

  /**
   * Replaces `readable` with a new stream of the bytes that `reader` has not read yet, because
   * `new Response()` refuses a stream that has been read from.
   */
  renewReadable(reader: ReadableStreamDefaultReader<Uint8Array<ArrayBuffer>>): void {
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
    return this.#receiving.error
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
    this.#receiving.discard(error)
  }

  // ---- events of the streams machine ------------------------------------------------------------

  onAccepted(): void {
    this.#acceptance.resolve()
  }

  onData(bytes: Uint8Array<ArrayBuffer>): void {
    this.#receiving.onData(bytes)
  }

  /** The peer has finished writing. */
  onEnded(): void {
    this.#receiving.onEnded()
    this.#releaseIfEnded()
  }

  /** There is buffer space again, so a waiting write may finish. */
  onDrained(): void {
    this.#sending.onDrained()
  }

  /** The peer has confirmed all of our data, and its end. */
  onAcknowledged(): void {
    this.#sending.onAcknowledged()
    this.#releaseIfEnded()
  }

  /** Fails the stream on our side only. */
  fail(half: 'sending' | 'receiving' | 'both', error: unknown): void {
    if (half !== 'receiving') {
      this.#acceptance.reject(error)
      this.#sending.fail(error)
    }

    if (half !== 'sending') {
      this.#receiving.fail(error)
    }

    this.#releaseIfEnded()
  }

  get #hasEnded(): boolean {
    return !this.#sending.isOpen && !this.#receiving.isOpen
  }

  #releaseIfEnded(): void {
    if (this.#hasEnded) {
      this.#removeAbortListener?.()
      this.#port.release(this)
    }
  }
}
