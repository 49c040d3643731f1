// One open tunnel, which carries a client's sockets over HTTP where WebSockets are blocked.
// tunnel-routes.ts creates it, and it lives in the request whose response streams events to the
// client. The client's later requests arrive through the tunnel's inbox.
//
// All tunnels of an isolate share one limit on buffered data. When it is exceeded, the tunnel that
// has been behind the longest is evicted: it loses its buffers, and closes soon afterwards.

import { utf8 } from '../../protocol/core/base/formats/bytes.ts'
import { sleep } from '../../protocol/core/base/promises.ts'
import {
  BROKEN,
  decodeEvent,
  encodeEvent,
  LineSplitter,
  TUNNEL_ADMISSION_PERIOD_MS,
  TUNNEL_EVENT_LENGTH_MAX,
  TUNNEL_HEARTBEAT_MS,
  TUNNEL_SOCKETS_MAX,
  TUNNELS_BUFFERED_MAX,
  type TunnelEvent,
} from '../../protocol/core/edge/tunnel/events.ts'
import {
  CLOSE_NORMAL,
  CLOSE_RECONNECTING,
  CLOSE_REVOKED,
  KEEP_ALIVE_PING,
} from '../../protocol/core/wire/frame-registry.ts'
import { logFailure } from '../core/metrics/log.ts'

/** The request that the client's WebSocket would have made. */
export interface Upgrade {
  readonly url: string
  readonly headers: [string, string][]
}

/** The client refers to each of its sockets by a number of its choice. */
type SocketNumber = number

/** What the routes send through the inbox, as JSON. */
export type InboxMessage =
  | { readonly kind: 'open'; readonly socket: SocketNumber; readonly upgrade: Upgrade }
  | { readonly kind: 'events'; readonly socket: SocketNumber; readonly text: string }
  /** The client has left for good. */
  | { readonly kind: 'goodbye' }

/** What a tunnel needs from the request that it lives in. */
export interface TunnelHost {
  /** The socket on which the inbox sends each `InboxMessage`. */
  readonly inbox: WebSocket
  /** The credential with which the client posts to this tunnel. */
  readonly key: string
  /** Resolves to null if the route has no socket. */
  connect(upgrade: Upgrade): Promise<WebSocket | null>
  /** Keeps the request running, even if its client is gone. */
  waitUntil(promise: Promise<void>): void
}

/**
 * When a page closes, the browser aborts the stream before the page's goodbye arrives. We keep the
 * sockets open this long to wait for it. Otherwise its rooms would expect the client to reconnect.
 */
const GOODBYE_WAIT_MS = 1_000

/** The buffered characters of this isolate's tunnels, in the order in which they fell behind. */
const bufferedLengths = new Map<Tunnel, number>()
let bufferedTotal = 0

export class Tunnel {
  readonly #host: TunnelHost
  readonly #sockets = new Map<SocketNumber, CarriedSocket>()
  readonly #stream = new EventStream({
    onWrite: () => {
      this.#updateUsage()
      this.#keepRequestAlive()
    },
    onFinished: () => this.#close(),
    onCancel: () => this.#closeAfterGoodbyeWait(),
  })
  readonly #acceptsSocketsUntilMs = Date.now() + TUNNEL_ADMISSION_PERIOD_MS
  #openedCount = 0
  #keptAliveUntilMs = 0
  /** A tunnel never returns to an earlier one of these states. */
  #state: 'open' | 'evicted' | 'closed' = 'open'

  constructor(firstSocket: WebSocket, host: TunnelHost) {
    this.#host = host

    const { inbox } = host
    inbox.addEventListener('message', ({ data }) => this.#onInboxMessage(JSON.parse(`${data}`)))
    inbox.addEventListener('close', () => this.#close())
    inbox.addEventListener('error', () => this.#close())
    inbox.accept()

    this.#attach(FIRST_SOCKET, this.#reserveNumber(FIRST_SOCKET), firstSocket)
  }

  /** The body of the response, which consists of server-sent events. */
  get events(): ReadableStream<Uint8Array> {
    return this.#stream.body
  }

  #onInboxMessage(message: InboxMessage): void {
    this.#closeIfEvicted()
    if (this.#state === 'closed') {
      return
    }

    switch (message.kind) {
      case 'open':
        void this.#openSocket(message.socket, message.upgrade)
        return
      case 'events':
        return this.#forwardPosted(message.socket, message.text)
      case 'goodbye':
        return this.#close(CLOSE_NORMAL)
    }
  }

  // ---- the sockets

  /** Opens another socket. A client that exceeds the limits or reuses a number loses its tunnel. */
  async #openSocket(socketNumber: SocketNumber, upgrade: Upgrade): Promise<void> {
    const isExhausted =
      this.#openedCount >= TUNNEL_SOCKETS_MAX || Date.now() > this.#acceptsSocketsUntilMs
    if (isExhausted || this.#sockets.has(socketNumber)) {
      return this.#close()
    }

    const carried = this.#reserveNumber(socketNumber)
    const webSocket = await this.#host
      .connect(upgrade)
      .catch(logFailure('opening a tunnelled socket'))
    if (!webSocket) {
      return this.#closeSocket(socketNumber, CLOSE_RECONNECTING, BROKEN)
    }

    // The tunnel may have closed in the meantime.
    if (this.#state === 'closed') {
      webSocket.accept()
      return closeIfOpen(webSocket, CLOSE_RECONNECTING)
    }

    this.#attach(socketNumber, carried, webSocket)
  }

  #reserveNumber(socketNumber: SocketNumber): CarriedSocket {
    const carried = new CarriedSocket()
    this.#sockets.set(socketNumber, carried)
    this.#openedCount += 1

    return carried
  }

  #attach(socketNumber: SocketNumber, carried: CarriedSocket, webSocket: WebSocket): void {
    carried.attach(webSocket, {
      onMessage: (message) => this.#sendToClient({ socket: socketNumber, message }),
      onClose: (reason) => {
        // By now the client may have reused the number for a new socket, which must stay open.
        if (this.#sockets.get(socketNumber) === carried) {
          this.#closeSocket(socketNumber, CLOSE_RECONNECTING, reason)
        }
      },
    })

    // An event with the tunnel's key tells the client that the socket is open.
    this.#sendToClient({ socket: socketNumber, key: this.#host.key })
  }

  #forwardPosted(socketNumber: SocketNumber, text: string): void {
    // The socket is missing if the client's request has crossed its close event.
    const closeCode = this.#sockets.get(socketNumber)?.forwardPosted(text)
    if (closeCode !== undefined) {
      return this.#closeSocket(socketNumber, closeCode, BROKEN)
    }

    this.#enforceBufferLimit()
  }

  #sendToClient(event: TunnelEvent): void {
    this.#closeIfEvicted()
    this.#stream.push(event)
    this.#enforceBufferLimit()
  }

  /** Closes a socket at both ends, and the tunnel with its last one. */
  #closeSocket(socketNumber: SocketNumber, codeForObject: number, forClient: CloseReason): void {
    this.#sockets.get(socketNumber)?.close(codeForObject)
    this.#sockets.delete(socketNumber)
    this.#sendToClient({ socket: socketNumber, ...forClient })

    if (this.#sockets.size === 0) {
      this.#close()
    }
  }

  // ---- the end of the tunnel

  /** Ends the stream, which tells the client that all remaining sockets have broken. */
  #close(codeForObjects = CLOSE_RECONNECTING): void {
    this.#state = 'closed'

    for (const carried of this.#sockets.values()) {
      carried.close(codeForObjects)
    }

    this.#sockets.clear()
    closeIfOpen(this.#host.inbox, CLOSE_NORMAL)

    this.#stream.end()
    this.#updateUsage()
  }

  #closeAfterGoodbyeWait(): void {
    const closing = sleep(GOODBYE_WAIT_MS).then(() => {
      this.#stream.discard()
      this.#close()
    })

    this.#host.waitUntil(closing)
  }

  /**
   * The runtime ends a request as soon as a write to its client fails, unless the request has other
   * work pending. We keep a timer pending after each write, so that the tunnel survives long enough
   * to receive the goodbye.
   */
  #keepRequestAlive(): void {
    const nowMs = Date.now()
    if (this.#keptAliveUntilMs < nowMs + GOODBYE_WAIT_MS) {
      this.#keptAliveUntilMs = nowMs + 2 * GOODBYE_WAIT_MS
      this.#host.waitUntil(sleep(2 * GOODBYE_WAIT_MS))
    }
  }

  // ---- the shared limit on buffered data

  #updateUsage(): void {
    let buffered = this.#stream.unreadLength
    for (const carried of this.#sockets.values()) {
      buffered += carried.postedLines.bufferedLength
    }

    bufferedTotal += buffered - (bufferedLengths.get(this) ?? 0)
    if (buffered === 0) {
      bufferedLengths.delete(this)
    } else {
      bufferedLengths.set(this, buffered)
    }
  }

  /** Call this after a buffer has grown. It may evict any tunnel, including this one. */
  #enforceBufferLimit(): void {
    this.#updateUsage()

    for (const longestBehind of bufferedLengths.keys()) {
      if (bufferedTotal <= TUNNELS_BUFFERED_MAX) {
        return
      }

      longestBehind.#evict()
    }
  }

  /**
   * This may run in the request of another tunnel, and the runtime does not let one request use
   * another's sockets. We therefore only free the buffers, and leave the rest to `#closeIfEvicted`.
   */
  #evict(): void {
    if (this.#state === 'open') {
      this.#state = 'evicted'
    }

    this.#stream.discard()
    for (const carried of this.#sockets.values()) {
      carried.postedLines.clear()
    }

    this.#updateUsage()
  }

  /** Runs in the tunnel's own request, whenever anything arrives from either side. */
  #closeIfEvicted(): void {
    if (this.#state === 'evicted') {
      this.#close()
    }
  }
}

function closeIfOpen(webSocket: WebSocket, code: number): void {
  if (webSocket.readyState === WebSocket.OPEN) {
    webSocket.close(code)
  }
}

/**
 * Answers a request for a tunnel whose first socket the edge has refused. Such a socket only sends
 * its reason and closes, so we stream those events to the client and open no tunnel.
 */
export function streamRefusal(refused: WebSocket): ReadableStream<Uint8Array> {
  const carried = new CarriedSocket()
  const stream = new EventStream({ onCancel: () => carried.close(CLOSE_RECONNECTING) })

  carried.attach(refused, {
    onMessage: (message) => stream.push({ socket: FIRST_SOCKET, message }),
    onClose({ code, reason }) {
      carried.close(CLOSE_RECONNECTING)
      stream.push({ socket: FIRST_SOCKET, code, reason })
      stream.end()
    },
  })

  return stream.body
}

// ---- one socket ---------------------------------------------------------------------------------

// The Worker holds the client's end of a real WebSocket, and passes messages between the two.

/** The client refers to each socket by a number. This is the one with which a tunnel is opened. */
const FIRST_SOCKET = 0

interface CloseReason {
  readonly code: number
  readonly reason: string
}

interface SocketListener {
  onMessage(message: string | Uint8Array): void
  onClose(reason: CloseReason): void
}

class CarriedSocket {
  /** Undefined while the socket is being opened. */
  #webSocket: WebSocket | undefined
  /** The client posts one event per line, and a line may continue in its next request. */
  readonly postedLines = new LineSplitter()

  attach(webSocket: WebSocket, listener: SocketListener): void {
    this.#webSocket = webSocket
    webSocket.binaryType = 'arraybuffer'
    webSocket.accept()

    webSocket.addEventListener('message', ({ data }) =>
      listener.onMessage(typeof data === 'string' ? data : new Uint8Array(data)),
    )
    webSocket.addEventListener('close', ({ code, reason }) => listener.onClose({ code, reason }))
    webSocket.addEventListener('error', () => listener.onClose(BROKEN))
  }

  /** Sends the messages that the client has posted. Returns a close code if the socket must end. */
  forwardPosted(text: string): number | undefined {
    if (this.#webSocket === undefined) {
      return undefined
    }

    let hasPinged = false
    for (const line of this.postedLines.push(text)) {
      // Anything other than a message is a close event or malformed, and ends the socket.
      const event = decodeEvent(line)
      if (event === undefined || !('message' in event)) {
        return toCloseCode(event !== undefined && 'code' in event ? event.code : undefined)
      }

      // The platform answers pings itself, bypassing the object's rate limits, so we forward at
      // most one per request.
      if (event.message === KEEP_ALIVE_PING) {
        if (hasPinged) {
          continue
        }

        hasPinged = true
      }

      try {
        this.#webSocket.send(event.message as string | Uint8Array<ArrayBuffer>)
      } catch {
        return undefined // The socket is closing. Its close event follows.
      }
    }

    const isTooLong = this.postedLines.bufferedLength > TUNNEL_EVENT_LENGTH_MAX
    return isTooLong ? CLOSE_RECONNECTING : undefined
  }

  close(code: number): void {
    if (this.#webSocket?.readyState === WebSocket.OPEN) {
      this.#webSocket.close(code)
    }
  }
}

/** Unless the client has announced that it is leaving, its room must wait for it to reconnect. */
function toCloseCode(clientCode: number | undefined): number {
  const isLeaving = clientCode === CLOSE_NORMAL || clientCode === CLOSE_REVOKED
  return isLeaving ? clientCode : CLOSE_RECONNECTING
}

// ---- the response body --------------------------------------------------------------------------

// Server-sent events wait in our own queue until the client reads them, so that they can be counted
// and dropped.

/** A server-sent comment, which clients ignore. */
const HEARTBEAT = ':\n\n'

interface StreamListener {
  /** Called right before each write to the client, including heartbeats and the end. */
  onWrite?(): void
  /** Called when the stream has ended, and the client has read everything. */
  onFinished?(): void
  /** Called when the client has stopped reading. */
  onCancel(): void
}

class EventStream {
  readonly body: ReadableStream<Uint8Array>
  readonly #listener: StreamListener
  #unread: string[] = []
  #unreadLength = 0
  #hasEnded = false
  #wakeReader = () => {}

  constructor(listener: StreamListener) {
    this.#listener = listener
    this.body = new ReadableStream<Uint8Array>(
      { pull: (controller) => this.#pull(controller), cancel: () => listener.onCancel() },
      { highWaterMark: 0 },
    )
  }

  /** The number of characters that the client has not read yet. */
  get unreadLength(): number {
    return this.#unreadLength
  }

  /** Queues an event, unless the stream has ended. */
  push(event: TunnelEvent): void {
    if (this.#hasEnded) {
      return
    }

    const text = `data: ${encodeEvent(event)}\n`
    this.#unread.push(text)
    this.#unreadLength += text.length
    this.#wakeReader()
  }

  /** Ends the stream after the events that are queued. */
  end(): void {
    this.#hasEnded = true
    this.#wakeReader()
  }

  /** Drops the queued events and ends the stream. It wakes nothing, so any request may call it. */
  discard(): void {
    this.#hasEnded = true
    this.#unread = []
    this.#unreadLength = 0
  }

  /** Hands over only one event, because data that the runtime has pulled is no longer counted. */
  async #pull(controller: ReadableStreamDefaultController<Uint8Array>): Promise<void> {
    if (this.#unread.length === 0 && !this.#hasEnded) {
      await this.#waitForEventOrHeartbeat()
    }

    const text = this.#unread.shift()
    this.#unreadLength -= text?.length ?? 0
    this.#listener.onWrite?.()

    if (text === undefined && this.#hasEnded) {
      this.#listener.onFinished?.()
      controller.close()
    } else {
      controller.enqueue(utf8(text ?? HEARTBEAT))
    }
  }

  async #waitForEventOrHeartbeat(): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>()
    const timer = setTimeout(() => resolve(), TUNNEL_HEARTBEAT_MS)
    this.#wakeReader = resolve

    await promise
    clearTimeout(timer)
  }
}
