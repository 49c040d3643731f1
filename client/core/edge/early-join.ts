// Opens a room's socket while the core is still downloading, and buffers what arrives.
//
// This code reads no frames and never retries. The room's ordinary connection adopts the socket as
// its first attempt, and so handles every refusal. If the socket has been abandoned by then, that
// connection opens its own.

import { NO_BYTES } from '../../../protocol/core/base/units.ts'
import { newCredentials } from '../../../protocol/core/room/key/credentials.ts'
import { type Hello, makeHello } from '../../../protocol/core/session/handshake/hello.ts'
import { joinSubprotocols, WIRE_VERSION } from '../../../protocol/core/wire/join-request.ts'
import { nowMs } from '../base/monotonic-time.ts'
import type { Edge } from './edge.ts'

/** The others see us in the room but get no answer, so we leave if the core takes longer. */
export const EARLY_JOIN_WAIT_MS = 10_000

/**
 * Allows for the roster of a large room, and an answer to our hello from each member of a small
 * one.
 */
export const EARLY_JOIN_BYTES_MAX = 2 ** 20

/** The close code that tells the room that we are not coming back. */
const CLOSE_NORMAL = 1_000

/** Empty messages take memory too. */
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
  readonly credentials: Uint8Array
  /** The first message of a handshake, which travels with the join to save a round trip. */
  readonly hello: Promise<Hello>
  /** The pass or the pass request, followed by the token. */
  readonly pass: Promise<string>
  /** True once the socket has been adopted or abandoned. */
  isOver = false
  #opened: EarlySocket | undefined
  /** The subprotocols with which the socket was opened, joined into one string. */
  #subprotocols = ''
  #abandonTimer: ReturnType<typeof setTimeout> | undefined

  constructor(edge: Edge, room: string) {
    const { suite, identity } = edge.client
    this.edge = edge
    this.credentials = newCredentials(suite, identity.key.preimage)
    this.pass = edge.passWithToken({ room }, room, this)
    this.hello = makeHello(suite)

    Promise.all([this.hello, this.pass])
      .then(([hello, pass]) => this.#open(room, hello, pass))
      // The ordinary connection awaits the same promises and makes the same call, and reports this.
      .catch(() => {})
  }

  /**
   * Hands over the socket, provided that it made exactly the request that the caller is about to
   * make. The caller must replace the socket's listeners at once.
   */
  adopt(edge: Edge, subprotocols: readonly string[]): EarlySocket | undefined {
    const isSameRequest = edge === this.edge && subprotocols.join() === this.#subprotocols
    const adopted = isSameRequest ? this.#opened : undefined
    if (adopted !== undefined) {
      this.#opened = undefined
    }

    this.abandon()
    return adopted
  }

  /** Leaves the room. Does nothing once the socket has been adopted. */
  abandon(): void {
    this.isOver = true
    clearTimeout(this.#abandonTimer)

    const socket = this.#opened?.socket
    this.#opened = undefined

    if (socket !== undefined) {
      socket.onmessage = null
      socket.onclose = null
      this.edge.closeSocket(socket, CLOSE_NORMAL)
    }
  }

  #open(room: string, hello: Hello, pass: string): void {
    if (this.isOver) {
      return
    }

    const { edge, credentials } = this
    const { identity } = edge.client

    // This is a first join, so there is no earlier position in the room's log to resume from.
    const stay = { logId: 0, position: 0, audience: 0, term: 0, credentials }
    const join = {
      version: WIRE_VERSION,
      peer: identity.bytes,
      session: identity.sessionSecret,
      hello: hello.m1,
      stay,
      metadata: NO_BYTES,
    }
    const subprotocols = joinSubprotocols({ kind: 'join', ...join }, pass)

    const socket = edge.openWebSocket(edge.socketAddress(roomPath(room)), subprotocols)
    const opened: EarlySocket = { socket, messages: [] }
    this.#opened = opened
    this.#subprotocols = subprotocols.join()
    this.#abandonTimer = setTimeout(() => this.abandon(), EARLY_JOIN_WAIT_MS)

    this.#bufferEvents(opened)
  }

  #bufferEvents(opened: EarlySocket): void {
    const { socket } = opened
    let bufferedBytes = 0

    socket.binaryType = 'arraybuffer'
    socket.onmessage = ({ data }: MessageEvent<string | ArrayBuffer>) => {
      opened.messages.push({ data, receivedAtMs: nowMs() })

      const size = typeof data === 'string' ? data.length : data.byteLength
      bufferedBytes += MESSAGE_OVERHEAD_BYTES + size

      if (bufferedBytes > EARLY_JOIN_BYTES_MAX) {
        this.abandon()
      }
    }

    socket.onclose = (event) => {
      opened.closeEvent = event
    }
  }
}

/** The rooms that the application has asked for before its client exists. */
export class EarlyJoins {
  /** A room has no join until the identity is open. */
  readonly #byRoom = new Map<string, EarlyJoin | undefined>()
  readonly #onJoin: (edge: Edge) => void
  #edge: Edge | undefined
  #isAccepting = true

  /** `onJoin` is called whenever a join begins. */
  constructor(onJoin: (edge: Edge) => void) {
    this.#onJoin = onJoin
  }

  /** Starts joining the room, or remembers it for `start` if the identity is not open yet. */
  add(room: string): void {
    if (!this.#isAccepting || this.#byRoom.get(room) !== undefined) {
      return
    }

    const edge = this.#edge
    if (edge === undefined) {
      this.#byRoom.set(room, undefined)
    } else {
      this.#byRoom.set(room, new EarlyJoin(edge, room))
      this.#onJoin(edge)
    }
  }

  /** Called when the identity is open. */
  start(edge: Edge): void {
    this.#edge = edge
    for (const room of this.#byRoom.keys()) {
      this.add(room)
    }
  }

  /** Called before the client is created. A later socket could supersede one of the client's. */
  stopAccepting(): void {
    this.#isAccepting = false
  }

  /** The caller becomes responsible for adopting or abandoning the join. */
  take(room: string): EarlyJoin | undefined {
    const join = this.#byRoom.get(room)
    this.#byRoom.delete(room)
    return join
  }

  /** A join that has started is remembered, because its request may still reach the room. */
  cancel(room: string): void {
    const join = this.#byRoom.get(room)
    if (join === undefined) {
      this.#byRoom.delete(room)
    } else {
      join.abandon()
    }
  }
}
