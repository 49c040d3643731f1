// The TCP port on which a Node client listens. The first frame on each incoming socket has a kind
// and a key, which say what the connection is for. tcp-attempt.ts and introductions.ts register the
// ones that they wait for with `expect`, and are handed the matching sockets. Any other socket is
// closed without a reply.

import { once } from 'node:events'
import { type AddressInfo, createServer, type Socket } from 'node:net'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { TcpFrameKind } from '../../../protocol/features/node/frames.ts'
import { SILENT_SOCKETS_MAX } from '../../../protocol/features/node/limits.ts'
import { FrameSocket } from './frame-socket.ts'

/** A socket is closed if it has not sent its first frame within this time. */
const FIRST_FRAME_MS = 5_000

/** The size of the key at the start of a first frame, which says whom the socket is for. */
export const ROUTING_KEY_BYTES = 16

type Handler = (socket: FrameSocket, payload: Uint8Array) => void

const handlerName = (kind: TcpFrameKind, key: Uint8Array) => `${kind} ${key.join()}`

export class TcpListener {
  readonly #server = createServer((socket) => this.#routeByFirstFrame(socket))
  readonly #reportDrop: (reason: string) => void
  readonly #handlers = new Map<string, Handler>()
  /** Sockets that have not sent a frame yet, oldest first, with their remote addresses. */
  readonly #silent = new Map<FrameSocket, string>()
  #port = 0

  private constructor(reportDrop: (reason: string) => void) {
    this.#reportDrop = reportDrop
  }

  /**
   * Starts listening. The open port does not by itself keep the process alive. `reportDrop` is told
   * the reason whenever a connection is turned away.
   */
  static async open(port: number, reportDrop: (reason: string) => void): Promise<TcpListener> {
    const listener = new TcpListener(reportDrop)
    await listener.#listen(port)
    return listener
  }

  get port(): number {
    return this.#port
  }

  async #listen(port: number): Promise<void> {
    try {
      await once(this.#server.listen(port).unref(), 'listening')
    } catch (cause) {
      const { code } = cause as NodeJS.ErrnoException
      const problem = `cannot listen on port ${port}: ${code === 'EADDRINUSE' ? 'it is in use' : code}`
      throw new WaypostError('not-allowed', problem, {
        cause,
        hint: 'Choose another port, or leave it out.',
      })
    }

    this.#server.on('error', () => this.#reportDrop('overloaded')) // No file descriptor is free.
    this.#port = (this.#server.address() as AddressInfo).port
  }

  /**
   * Routes to the handler every socket whose first frame has this kind and starts with the key.
   * Returns a function that unregisters the handler.
   */
  expect(kind: TcpFrameKind, key: Uint8Array, handler: Handler): () => void {
    const name = handlerName(kind, key)
    this.#handlers.set(name, handler)
    return () => {
      this.#handlers.delete(name)
    }
  }

  close(): void {
    this.#server.close()
    for (const socket of this.#silent.keys()) {
      socket.close()
    }
  }

  #routeByFirstFrame(raw: Socket): void {
    const socket = new FrameSocket(raw)
    const timer = setTimeout(() => socket.close(), FIRST_FRAME_MS)
    const stopWaiting = () => {
      clearTimeout(timer)
      this.#silent.delete(socket)
    }
    socket.onClose = stopWaiting
    socket.onFrame = (kind, payload) => {
      stopWaiting()

      const key = payload.subarray(0, ROUTING_KEY_BYTES)
      const handler = this.#handlers.get(handlerName(kind, key))
      if (handler !== undefined) {
        return handler(socket, payload)
      }

      this.#reportDrop('stranger')
      socket.close()
    }

    this.#silent.set(socket, raw.remoteAddress ?? '')

    if (this.#silent.size > SILENT_SOCKETS_MAX) {
      this.#evict()
    }
  }

  /**
   * Closes the oldest socket of the address with the most sockets, so that a flood from one address
   * hurts only that address.
   */
  #evict(): void {
    const byAddress = Map.groupBy(this.#silent.keys(), (socket) => this.#silent.get(socket))
    const largestGroup = [...byAddress.values()].reduce((largest, sockets) =>
      sockets.length > largest.length ? sockets : largest,
    )

    const [oldest] = largestGroup
    if (oldest !== undefined) {
      this.#silent.delete(oldest)
      oldest.close()
    }

    this.#reportDrop('overloaded')
  }
}
