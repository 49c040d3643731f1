// One side's state of a single stream: its queued data, its flow-control windows, and its pending
// control frames. machine.ts updates the public fields as calls and frames arrive, and
// message-builder.ts as it sends frames.
//
// The streams of a link take *turns* at sending (message-builder.ts). A sender may send only as
// many bytes as the receiver has granted, which are its *credit*.

import type { Writer } from '../base/bytes.ts'
import { Queue } from '../base/queue.ts'
import { KIB } from '../base/units.ts'
import { LINK_WINDOW_BYTES } from '../link/limits.ts'
import { STREAM_PENDING_BYTES_MAX } from './limits.ts'

/**
 * The initial window of a stream. It lets a small request be sent without waiting for a round trip.
 */
export const STREAM_WINDOW_BYTES_MIN = 8 * KIB
/**
 * Maximum window of a stream. It equals the lane's window, so that one stream can use the whole
 * lane.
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

/** The number of bytes by which a link's stream windows can still grow in total. */
export interface GrowthPool {
  bytes: number
}

export class Stream {
  readonly id: number
  /** True if this side opened the stream. */
  readonly isLocal: boolean
  /**
   * `ending` means that the application has finished writing, but some data is still queued.
   * `unconfirmed` means that the `end` frame was sent, and the peer has not confirmed it yet.
   */
  sending: 'open' | 'ending' | 'unconfirmed' | 'done' = 'open'
  receiving: 'open' | 'done' = 'open'
  /** True once the side that did not open the stream has accepted it. */
  isAccepted = false
  /** How many unacknowledged messages contain this stream's `open`, `data` or `end` frames. */
  unsettledMessages = 0
  /** When the link last acknowledged such a message. */
  settledAtMs = Number.NEGATIVE_INFINITY

  // The control frames that must still be sent. The first three are undefined unless they are due.
  dueOpenLabel: string | undefined
  dueResetCode: number | undefined
  dueStopCode: number | undefined
  isWindowDue = false
  isAcceptDue = false
  /** The `confirm` frame is held back until the stream has been accepted. */
  isConfirmDue = false

  /** True while the stream is queued to send control frames. */
  isControlQueued = false
  /** True while the stream is queued to send data. */
  isDataQueued = false
  /** True if the stream has ended. Queues skip it. */
  isForgotten = false
  /** How many bytes are left in the stream's current turn. */
  turnBytesLeft = 0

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
    return this.sending === 'ending' && this.#pendingBytes === 0
  }

  write(chunk: Uint8Array): void {
    if (chunk.length === 0) {
      return
    }

    this.#pendingWrites.push(chunk)
    this.#pendingBytes += chunk.length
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

  /** Stops sending and discards the queued data, without an `end` frame. */
  abortSending(): void {
    this.sending = 'done'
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
  }

  /**
   * True if a read should be followed by a window update. Normally that is when half the window is
   * free. A peer that is already blocked gets an update after every read, so that it can
   * distinguish a slow reader from one that has stopped.
   */
  get needsWindowUpdate(): boolean {
    return this.receiving === 'open' && (this.#isWindowHalfFree || this.#peerCreditBytes === 0)
  }

  /** True if at least half of the window is free to be granted again. */
  get #isWindowHalfFree(): boolean {
    return this.#grantableBytes >= this.#windowBytes / 2
  }

  /** Gives the peer more credit, and returns how much. Grows the window if the reader keeps up. */
  grantCredit(): number {
    const grown = Math.min(STREAM_WINDOW_BYTES_MAX, this.#windowBytes * STREAM_WINDOW_GROWTH)
    const growth = this.#isWindowHalfFree
      ? Math.min(grown - this.#windowBytes, this.#growthPool.bytes)
      : 0
    this.#windowBytes += growth
    this.#growthPool.bytes -= growth

    const moreBytes = this.#grantableBytes
    this.#peerCreditBytes += moreBytes
    return moreBytes
  }

  /** Stops receiving, and drops unread data. */
  abortReceiving(): void {
    this.receiving = 'done'
    this.#unreadBytes = 0
    this.isWindowDue = false
    this.isConfirmDue = false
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
  get mayConfirm(): boolean {
    return this.isLocal || this.isAccepted
  }

  get hasControlFrames(): boolean {
    return (
      this.dueOpenLabel !== undefined ||
      this.dueResetCode !== undefined ||
      this.dueStopCode !== undefined ||
      this.isWindowDue ||
      this.isAcceptDue ||
      (this.isConfirmDue && this.mayConfirm)
    )
  }

  /** True if both directions have ended and nothing is left to send. */
  get isFinished(): boolean {
    const hasEnded = this.sending === 'done' && this.receiving === 'done'
    return hasEnded && this.#unreadBytes === 0 && !this.hasControlFrames && !this.isConfirmDue
  }
}
