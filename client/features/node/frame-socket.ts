// Wraps a TCP socket between two Node peers, and splits its bytes into frames, each with a kind and
// a payload. It closes the socket if the peer sends an invalid frame or falls too far behind in
// reading. Whoever currently owns the socket sets `onFrame` and `onClose`.

import type { Socket } from 'node:net'
import { WireError } from '../../../protocol/core/base/formats/bytes.ts'
import { KIB } from '../../../protocol/core/base/units.ts'
import {
  FrameReader,
  frameHeader,
  type TcpFrameKind,
} from '../../../protocol/features/node/frames.ts'
import {
  DATAGRAM_QUEUE_BYTES_MAX,
  UNSENT_BYTES_MAX,
} from '../../../protocol/features/node/limits.ts'

/**
 * Maximum size of a TCP frame. The second, smaller limit applies until the peer has identified
 * itself. The socket is closed if a frame exceeds the limit.
 */
const TCP_FRAME_BYTES_MAX = 128 * KIB
const FIRST_FRAME_BYTES_MAX = 64
/** Interval of TCP keep-alive probes. The probes also keep NAT mappings open. */
const KEEP_ALIVE_MS = 10_000

export class FrameSocket {
  onFrame: (kind: TcpFrameKind, payload: Uint8Array) => void = () => {}
  /** Called once, and never synchronously from `close()`. */
  onClose: (error: Error | undefined) => void = () => {}
  readonly tcp: Socket
  readonly #reader = new FrameReader(FIRST_FRAME_BYTES_MAX)
  /** Bulk frames are queued here, so that small messages can overtake them. */
  readonly #bulk: Uint8Array[] = []
  #bulkBytes = 0

  constructor(socket: Socket) {
    this.tcp = socket
    socket.setNoDelay(true).setKeepAlive(true, KEEP_ALIVE_MS)
    socket.on('data', (chunk: Buffer) => this.#read(chunk))
    socket.on('drain', () => this.#sendBulk())
    socket.on('error', () => {}) // A `close` event always follows.
    socket.once('close', () => this.onClose(socket.errored ?? undefined))
  }

  /** Call this once the peer has identified itself. */
  raiseFrameSizeLimit(): void {
    this.#reader.raiseLimit(TCP_FRAME_BYTES_MAX)
  }

  send(kind: TcpFrameKind, payload: Uint8Array): void {
    const { writable, writableLength } = this.tcp

    // Datagrams are unreliable, so we drop them instead of queueing them behind a backlog.
    const isDroppable = kind === 'datagram' && writableLength > DATAGRAM_QUEUE_BYTES_MAX
    if (!writable || isDroppable) {
      return
    }

    // A peer that has stopped reading must not make us buffer without limit.
    if (writableLength + this.#bulkBytes > UNSENT_BYTES_MAX) {
      return this.close()
    }

    if (kind !== 'bulk') {
      return this.#write(kind, payload)
    }

    this.#bulk.push(payload)
    this.#bulkBytes += payload.length
    this.#sendBulk()
  }

  close(): void {
    this.tcp.destroy()
  }

  #sendBulk(): void {
    while (this.#bulk.length > 0 && !this.tcp.writableNeedDrain) {
      const payload = this.#bulk.shift() as Uint8Array
      this.#bulkBytes -= payload.length
      this.#write('bulk', payload)
    }
  }

  #write(kind: TcpFrameKind, payload: Uint8Array): void {
    this.tcp.cork()
    this.tcp.write(frameHeader(kind, payload.length))
    this.tcp.write(payload)
    this.tcp.uncork()
  }

  #read(chunk: Uint8Array): void {
    try {
      for (const { kind, payload } of this.#reader.read(chunk)) {
        // The handler of an earlier frame in this chunk may have closed the socket.
        if (this.tcp.destroyed) {
          return
        }

        this.onFrame(kind, payload)
      }
    } catch (error) {
      if (!(error instanceof WireError)) {
        throw error
      }

      this.tcp.destroy(new Error('the other end is not a Waypost peer'))
    }
  }
}
