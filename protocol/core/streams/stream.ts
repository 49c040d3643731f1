// One side's state of a single stream: its queued data, its flow-control windows, and the control
// frames that are due to be sent. A sender may send only as many bytes as the receiver has granted,
// which are its *credit*. The receiver's *window* limits the sum of that credit and the bytes that
// its application has yet to read, so it grants more credit as the application reads.
//
// The two halves end separately. Receiving goes from `open` to `done`, and sending through these:
//
//   open         the application may write
//   ending       it has finished writing, but some data is still queued
//   unconfirmed  our `end` frame has been sent, and the peer has not confirmed it yet
//   done         the peer has confirmed it, or either side has aborted

import { Queue } from '../base/containers/queue.ts'
import type { Writer } from '../base/formats/bytes.ts'
import { KIB, NO_BYTES } from '../base/units.ts'
import { LINK_WINDOW_BYTES } from '../link/limits.ts'
import type { StreamFrame } from './frames.ts'
import { STREAM_PENDING_BYTES_MAX } from './limits.ts'

/**
 * The initial window of a stream. It lets a small request be sent without waiting for a round trip.
 */
export const STREAM_WINDOW_BYTES_MIN = 8 * KIB
/**
 * Maximum window of a stream. It equals the window of the link that carries the stream, so that one
 * stream can use all of it.
 */
export const STREAM_WINDOW_BYTES_MAX = LINK_WINDOW_BYTES
/**
 * The factor by which a window grows. A window starts at 8 KiB, and grows to 64 KiB, 512 KiB and
 * finally the maximum of 2 MiB. A stream reaches full speed after three round trips.
 */
const STREAM_WINDOW_GROWTH = 8

/**
 * The overhead that is counted for each write, so that a million tiny writes cannot exhaust memory.
 */
const WRITE_OVERHEAD_BYTES = 64
const CREDIT_BYTES_MAX = 2 ** 32 - 1

/** The code of a `reset` or `stop` frame that the application did not ask for. */
const UNSPECIFIED_CODE = 0

type SendingState = 'open' | 'ending' | 'unconfirmed' | 'done'

/** The control frames that must still be sent, with their contents. */
interface DueFrames {
  open?: { readonly label: string }
  accept?: true
  reset?: { readonly code: number }
  stop?: { readonly code: number }
  window?: true
  erased?: true
}

/** The number of bytes by which a link's stream windows can still grow in total. */
export interface GrowthPool {
  bytes: number
}

export class Stream {
  readonly id: number
  /** True if this side opened the stream. */
  readonly isLocal: boolean
  #sending: SendingState = 'open'
  #receiving: 'open' | 'done' = 'open'
  #isAccepted = false
  #due: DueFrames = {}
  /**
   * True from the peer's `end` until we have sent `confirm`. It is not part of `#due`, because on a
   * stream that the peer has opened, `confirm` must wait until we have accepted the stream.
   */
  #owesConfirm = false

  /** The application's writes that have not been sent in full. */
  readonly #pendingWrites = new Queue<Uint8Array>()
  /** How many bytes of the first queued write have been sent. */
  #firstWriteOffset = 0
  #pendingBytes = 0
  /** Bytes that we may still send. */
  #creditBytes = STREAM_WINDOW_BYTES_MIN

  readonly #growthPool: GrowthPool
  #windowBytes = STREAM_WINDOW_BYTES_MIN
  #peerCreditBytes = STREAM_WINDOW_BYTES_MIN
  /** Bytes that have arrived and that the application has not read. */
  #unreadBytes = 0

  constructor(id: number, opener: 'local' | 'remote', pool: GrowthPool) {
    this.id = id
    this.isLocal = opener === 'local'
    this.#growthPool = pool
  }

  get sending(): SendingState {
    return this.#sending
  }

  get receiving(): 'open' | 'done' {
    return this.#receiving
  }

  // ---- opening ----------------------------------------------------------------------------------

  /** True once the side that did not open the stream has accepted it. */
  get isAccepted(): boolean {
    return this.#isAccepted
  }

  /** True until our `open` frame has been sent. */
  get isOpening(): boolean {
    return this.#due.open !== undefined
  }

  open(label: string): void {
    this.#due.open = { label }
  }

  /** Accepts the peer's stream. */
  accept(): void {
    this.#isAccepted = true
    this.#due.accept = true
  }

  /** Records that the peer has accepted our stream. */
  onAccepted(): void {
    this.#isAccepted = true
  }

  // ---- sending ----------------------------------------------------------------------------------

  get pendingBytes(): number {
    return this.#pendingBytes
  }

  /** True if the application should wait before it writes more. */
  get isFull(): boolean {
    return (
      this.#pendingBytes + this.#pendingWrites.length * WRITE_OVERHEAD_BYTES >
      STREAM_PENDING_BYTES_MAX
    )
  }

  get sendableBytes(): number {
    return Math.min(this.#pendingBytes, this.#creditBytes)
  }

  /** True if data or the `end` frame can be sent now. */
  get canSend(): boolean {
    return this.sendableBytes > 0 || this.canSendEnd
  }

  get canSendEnd(): boolean {
    return this.#sending === 'ending' && this.#pendingBytes === 0
  }

  write(chunk: Uint8Array): void {
    if (this.#sending !== 'open' || chunk.length === 0) {
      return
    }

    this.#pendingWrites.push(chunk)
    this.#pendingBytes += chunk.length
  }

  /** Finishes writing. The `end` frame follows the queued data. */
  end(): void {
    if (this.#sending === 'open') {
      this.#sending = 'ending'
    }
  }

  onEndSent(): void {
    this.#sending = 'unconfirmed'
  }

  /** Aborts sending. Once our `end` has been sent, the peer keeps the data and is not notified. */
  reset(code: number): void {
    if (this.#sending === 'open' || this.#sending === 'ending') {
      this.#due.reset = { code }
    }

    this.closeSending()
  }

  addCredit(moreBytes: number): void {
    this.#creditBytes = Math.min(CREDIT_BYTES_MAX, this.#creditBytes + moreBytes)
  }

  /** Writes the next bytes into a message, at most `sendableBytes`. */
  moveDataTo(writer: Writer, bytes: number): void {
    this.#pendingBytes -= bytes
    this.#creditBytes -= bytes

    let remaining = bytes
    while (remaining > 0) {
      const chunk = this.#pendingWrites.at(0) as Uint8Array
      const length = Math.min(remaining, chunk.length - this.#firstWriteOffset)
      writer.bytes(chunk.subarray(this.#firstWriteOffset, this.#firstWriteOffset + length))
      remaining -= length
      this.#firstWriteOffset += length

      if (this.#firstWriteOffset < chunk.length) {
        return
      }

      this.#pendingWrites.shift()
      this.#firstWriteOffset = 0
    }
  }

  /** Stops sending and discards any queued data, without notifying the peer. */
  closeSending(): void {
    this.#sending = 'done'
    this.#pendingWrites.clear()
    this.#pendingBytes = 0
    this.#firstWriteOffset = 0
  }

  // ---- receiving --------------------------------------------------------------------------------

  get unreadBytes(): number {
    return this.#unreadBytes
  }

  /** Bytes that the peer may still send. */
  get peerCreditBytes(): number {
    return this.#peerCreditBytes
  }

  /** Records that data has arrived, at most `peerCreditBytes`. */
  onReceived(bytes: number): void {
    this.#peerCreditBytes -= bytes
    this.#unreadBytes += bytes
  }

  /** Records that the application has read data. */
  onRead(bytes: number): void {
    this.#unreadBytes = Math.max(0, this.#unreadBytes - bytes)

    // We normally update the window when half of it is free. A peer that is already blocked gets an
    // update after every read, so that it can tell a slow reader from one that has stopped.
    const isPeerBlocked = this.#peerCreditBytes === 0
    if (this.#receiving === 'open' && (this.#isWindowHalfFree || isPeerBlocked)) {
      this.#due.window = true
    }
  }

  /** Records that the peer has finished writing. */
  onEndReceived(): void {
    this.#receiving = 'done'
    this.#owesConfirm = true
    delete this.#due.window
  }

  /** Stops reading. The peer is notified unless we have already confirmed all of its data. */
  stop(code: number): void {
    if (this.#receiving === 'open' || this.#owesConfirm) {
      this.#due.stop = { code }
    }

    this.closeReceiving()
  }

  /**
   * Aborts both halves, because the peer has sent more than its credit. Unlike `reset`, it
   * notifies the peer even if our `end` has already been sent.
   */
  abort(): void {
    if (this.#sending !== 'done') {
      this.#due.reset = { code: UNSPECIFIED_CODE }
    }

    this.closeSending()
    this.stop(UNSPECIFIED_CODE)
  }

  /** Ends both halves, and tells the peer only that the stream is lost. */
  withdraw(): void {
    this.closeSending()
    this.closeReceiving()
    this.#due = { erased: true }
  }

  /** True if at least half of the window is free to be granted again. */
  get #isWindowHalfFree(): boolean {
    return this.#grantableBytes >= this.#windowBytes / 2
  }

  /** Gives the peer more credit, and returns how much. Grows the window if the reader keeps up. */
  #grantCredit(): number {
    const nextWindowBytes = Math.min(
      STREAM_WINDOW_BYTES_MAX,
      this.#windowBytes * STREAM_WINDOW_GROWTH,
    )
    const growth = this.#isWindowHalfFree
      ? Math.min(nextWindowBytes - this.#windowBytes, this.#growthPool.bytes)
      : 0
    this.#windowBytes += growth
    this.#growthPool.bytes -= growth

    const moreBytes = this.#grantableBytes
    this.#peerCreditBytes += moreBytes
    return moreBytes
  }

  /** Stops receiving and drops unread data, without notifying the peer. */
  closeReceiving(): void {
    this.#receiving = 'done'
    this.#unreadBytes = 0
    this.#owesConfirm = false
    delete this.#due.window
  }

  /** Returns the window's growth to the pool that all streams share. */
  releaseWindow(): void {
    this.#growthPool.bytes += this.#windowBytes - STREAM_WINDOW_BYTES_MIN
    this.#windowBytes = STREAM_WINDOW_BYTES_MIN
  }

  /** The part of the window that is neither granted to the peer nor filled with unread data. */
  get #grantableBytes(): number {
    return this.#windowBytes - this.#peerCreditBytes - this.#unreadBytes
  }

  // ---- control frames ---------------------------------------------------------------------------

  /** We confirm the peer's `end` only on a stream that we have opened or accepted. */
  get #isConfirmDue(): boolean {
    return this.#owesConfirm && (this.isLocal || this.#isAccepted)
  }

  get hasControlFrames(): boolean {
    return Object.keys(this.#due).length > 0 || this.#isConfirmDue
  }

  /** Returns the control frames that are due, and counts them as sent. */
  takeControlFrames(): StreamFrame[] {
    const stream = this.id
    const { open, accept, reset, stop, window, erased } = this.#due
    const frames: StreamFrame[] = []
    this.#due = {}

    if (open) {
      frames.push({ kind: 'open', stream, ...open })
    }

    if (accept) {
      frames.push({ kind: 'accept', stream })
    }

    if (this.#isConfirmDue) {
      frames.push({ kind: 'confirm', stream })
      this.#owesConfirm = false
    }

    if (reset) {
      frames.push({ kind: 'reset', stream, ...reset })
    }

    if (stop) {
      frames.push({ kind: 'stop', stream, ...stop })
    }

    if (window) {
      frames.push({ kind: 'window', stream, moreBytes: this.#grantCredit() })
    }

    if (erased) {
      frames.push({ kind: 'erased', stream, bytes: NO_BYTES })
    }

    return frames
  }

  /** True if both directions have ended and nothing is left to send. */
  get isFinished(): boolean {
    const hasEnded = this.#sending === 'done' && this.#receiving === 'done'
    return hasEnded && this.#unreadBytes === 0 && !this.hasControlFrames && !this.#owesConfirm
  }
}
