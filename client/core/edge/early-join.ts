// Opens a room's socket while the rest of the client (the *core*) is still downloading, and buffers
// what arrives. `connect()` uses this for rooms that the application joins before the client
// exists.
//
// This code reads no frames and never retries. Once the core has loaded, the room's ordinary
// connection *adopts* the socket as its first attempt, and so handles every refusal. If the socket
// has been abandoned by then, that connection opens its own.

import { NO_BYTES } from '../../../protocol/core/base/units.ts'
import { newCredentials } from '../../../protocol/core/room/key/credentials.ts'
import { type Hello, makeHello } from '../../../protocol/core/session/handshake/hello.ts'
import { joinSubprotocols, WIRE_VERSION } from '../../../protocol/core/wire/join-request.ts'
import { nowMs } from '../base/monotonic-time.ts'
import type { Edge } from './edge.ts'

/**
 * How long an early socket waits to be adopted before we leave the room. Until it is adopted, the
 * other members see us in the room, but get no answers from us.
 */
export const EARLY_JOIN_WAIT_MS = 10_000

/**
 * The socket is abandoned if it buffers more than this. The limit allows for the member list of a
 * large room, or for a handshake answer from each member of a small one.
 */
export const EARLY_JOIN_BYTES_MAX = 2 ** 20

/** The close code that tells the room that we are not coming back. */
const CLOSE_NORMAL = 1_000

/** Added to the size of each buffered message, because even an empty one takes memory. */
const MESSAGE_OVERHEAD_BYTES = 100

export const roomPath = (room: string) => `v1/rooms/${encodeURIComponent(room)}`

export interface BufferedMessage {
  readonly data: string | ArrayBuffer
  readonly receivedAtMs: number
}

/** A socket, with everything that has happened on it before it was adopted. */
export interface EarlySocket {
  readonly socket: WebSocket
  readonly messages: BufferedMessage[]
  closeEvent?: CloseEvent
}

export class EarlyJoin {
  readonly edge: Edge
  /** What this client presents to the other members for the exchange of the room's key. */
  readonly keyCredentials: Uint8Array
  /** The first message of a handshake, which travels with the join to save a round trip. */
  readonly hello: Promise<Hello>
  /** What this client presents to the edge in order to be admitted. */
  readonly edgeCredentials: Promise<string>
  /** True once the socket has been adopted or abandoned. */
  isOver = false
  #earlySocket: EarlySocket | undefined
  /** The subprotocols with which the socket was opened, joined into one string. */
  #subprotocols = ''
  #abandonTimer: ReturnType<typeof setTimeout> | undefined

  constructor(edge: Edge, room: string) {
    const { suite, identity } = edge.client
    this.edge = edge
    this.keyCredentials = newCredentials(suite, identity.key.preimage)
    const tokenScope = room
    this.edgeCredentials = edge.credentials({ room }, tokenScope, this)
    this.hello = makeHello(suite)

    Promise.all([this.hello, this.edgeCredentials])
      .then(([hello, edgeCredentials]) => this.#open(room, hello, edgeCredentials))
      // We can ignore a failure here. The room's ordinary connection awaits the same promises and
      // opens a socket in the same way, so it meets the same error and reports it.
      .catch(() => {})
  }

  /**
   * Hands over the socket, provided that it made exactly the request that the caller is about to
   * make, and otherwise abandons it. The caller must replace the socket's listeners at once.
   */
  adopt(edge: Edge, subprotocols: readonly string[]): EarlySocket | undefined {
    const isSameRequest = edge === this.edge && subprotocols.join() === this.#subprotocols
    if (isSameRequest) {
      return this.#stopWaiting()
    }

    this.abandon()
    return undefined
  }

  /** Leaves the room. Does nothing once the socket has been adopted. */
  abandon(): void {
    const socket = this.#stopWaiting()?.socket
    if (socket !== undefined) {
      socket.onmessage = null
      socket.onclose = null
      this.edge.closeSocket(socket, CLOSE_NORMAL)
    }
  }

  /**
   * Ends the wait. Returns the socket, if we have one, and the caller is then responsible for it.
   */
  #stopWaiting(): EarlySocket | undefined {
    const earlySocket = this.#earlySocket
    this.#earlySocket = undefined
    this.isOver = true
    clearTimeout(this.#abandonTimer)

    return earlySocket
  }

  #open(room: string, hello: Hello, edgeCredentials: string): void {
    if (this.isOver) {
      return
    }

    const { edge, keyCredentials } = this
    const { identity } = edge.client

    // A returning member would say where it left off. We have no position in the room yet.
    const membership = { logId: 0, position: 0, term: 0, credentials: keyCredentials }
    const join = {
      version: WIRE_VERSION,
      peer: identity.bytes,
      session: identity.sessionSecret,
      hello: hello.m1,
      membership,
      metadata: NO_BYTES,
    }
    const subprotocols = joinSubprotocols(join, edgeCredentials)

    const socket = edge.openWebSocket(edge.socketUrlOf(roomPath(room)), subprotocols)
    const earlySocket: EarlySocket = { socket, messages: [] }
    this.#earlySocket = earlySocket
    this.#subprotocols = subprotocols.join()
    this.#abandonTimer = setTimeout(() => this.abandon(), EARLY_JOIN_WAIT_MS)

    this.#bufferEvents(earlySocket)
  }

  #bufferEvents(earlySocket: EarlySocket): void {
    const { socket } = earlySocket
    let bufferedBytes = 0

    socket.binaryType = 'arraybuffer'
    socket.onmessage = ({ data }: MessageEvent<string | ArrayBuffer>) => {
      earlySocket.messages.push({ data, receivedAtMs: nowMs() })

      const size = typeof data === 'string' ? data.length : data.byteLength
      bufferedBytes += MESSAGE_OVERHEAD_BYTES + size

      if (bufferedBytes > EARLY_JOIN_BYTES_MAX) {
        this.abandon()
      }
    }

    socket.onclose = (event) => {
      earlySocket.closeEvent = event
    }
  }
}
