// One open tunnel, which carries a client's sockets over HTTP where WebSockets are blocked.
// routes.ts creates it, and it lives in the request whose response streams events to the client.
//
// The tunnel holds the client ends of real WebSockets to Durable Objects. Their messages are queued
// by `#sendToClient`, and leave as server-sent events through `#pull`. The client's POST requests
// may reach any isolate, so a Durable Object (`TunnelInbox`) forwards them to `#onInboxMessage`.
//
// All tunnels of an isolate share one limit on buffered data. When it is exceeded, the tunnel that
// has been behind the longest is *evicted*, which drops its buffers.

import { utf8 } from '../../../protocol/core/base/bytes.ts'
import { sleep } from '../../../protocol/core/base/promises.ts'
import {
  BROKEN,
  decodeEvent,
  encodeEvent,
  LineSplitter,
  TUNNEL_ADMISSION_PERIOD_MS,
  TUNNEL_EVENT_LENGTH_MAX,
  TUNNEL_HEARTBEAT_MS,
  TUNNEL_SOCKETS_MAX,
  type TunnelEvent,
} from '../../../protocol/core/edge/tunnel/events.ts'
import {
  CLOSE_NORMAL,
  CLOSE_RECONNECTING,
  CLOSE_REVOKED,
  KEEP_ALIVE_PING,
} from '../../../protocol/core/wire/frame-registry.ts'
import { BufferUsage } from './buffer-usage.ts'

/** The request that the client's WebSocket would have made. */
export interface Upgrade {
  readonly url: string
  readonly headers: [string, string][]
}

/** What the routes send through the inbox, as JSON. */
export type InboxMessage =
  | { readonly kind: 'open'; readonly socket: number; readonly upgrade: Upgrade }
  | { readonly kind: 'events'; readonly socket: number; readonly text: string }
  | { readonly kind: 'goodbye' }

/** The tunnel's connection to its `TunnelInbox`, and what it needs from the request's context. */
export interface Inbox {
  readonly socket: WebSocket
  /** The credential with which the client posts to this tunnel. */
  readonly key: string
  /** Resolves to null if the route has no socket. */
  connect(upgrade: Upgrade): Promise<WebSocket | null>
  /** Keeps the tunnel's request running, even if its client is gone. */
  waitUntil(promise: Promise<void>): void
}

interface CarriedSocket {
  /** Undefined while the socket is being opened. */
  webSocket?: WebSocket
  /** Splits the text of the client's POST requests into events. */
  readonly postedLines: LineSplitter
}

interface SocketClosure {
  /** The close event that the client receives. By default, it says that the socket has broken. */
  readonly toClient?: { readonly code: number; readonly reason: string }
  /** The code with which the client has closed the socket, if it has. */
  readonly clientCode?: number | undefined
}

/**
 * When a page closes, the browser aborts the stream before the page's *goodbye* arrives, which is
 * the request that says that the client has left for good. We keep the sockets open this long to
 * wait for it. Otherwise its rooms would expect the client to reconnect.
 */
const GOODBYE_WAIT_MS = 1_000

/** A server-sent comment, which clients ignore. */
const HEARTBEAT = ':\n\n'

/** The number of the socket with which a tunnel is opened. */
const FIRST_SOCKET = 0

/** All tunnels of this isolate share it. */
const bufferUsage = new BufferUsage<Tunnel>()

export class Tunnel {
  /**
   * Server-sent events. They stay in `#unread` until the client reads, so that they can be counted
   * and dropped.
   */
  readonly events = new ReadableStream<Uint8Array>(
    { pull: (controller) => this.#pull(controller), cancel: () => this.#onClientGone() },
    { highWaterMark: 0 },
  )
  /** The client refers to each socket by a number of its choice. */
  readonly #sockets = new Map<number, CarriedSocket>()
  readonly #inbox: Inbox | undefined
  readonly #acceptsSocketsUntilMs = Date.now() + TUNNEL_ADMISSION_PERIOD_MS
  #openedCount = 0
  #keptAliveUntilMs = 0
  #unread: string[] = []
  #unreadLength = 0
  #wakeReader = () => {}
  /** An evicted tunnel has lost its buffered data, and closes at its next event. */
  #state: 'open' | 'evicted' | 'closed' = 'open'

  /** A refused socket has no inbox, because its tunnel only delivers the reason for the refusal. */
  constructor(first: WebSocket, inbox?: Inbox) {
    this.#inbox = inbox
    if (inbox !== undefined) {
      this.#listenToInbox(inbox)
    }

    this.#reserveNumber(FIRST_SOCKET)
    this.#attach(FIRST_SOCKET, first)
  }

  #listenToInbox({ socket }: Inbox): void {
    socket.addEventListener('message', ({ data }) => this.#onInboxMessage(JSON.parse(`${data}`)))
    socket.addEventListener('close', () => this.#closeTunnel())
    socket.addEventListener('error', () => this.#closeTunnel())
    socket.accept()
  }

  #onInboxMessage(message: InboxMessage): void {
    if (this.#state !== 'open') {
      return this.#closeTunnel()
    }

    switch (message.kind) {
      case 'open':
        void this.#openSocket(message.socket, message.upgrade)
        return
      case 'events':
        return this.#forwardPosted(message.socket, message.text)
      case 'goodbye':
        return this.#closeTunnel(CLOSE_NORMAL)
    }
  }

  /** Opens another socket. A client that exceeds the limits or reuses a number loses its tunnel. */
  async #openSocket(socketNumber: number, upgrade: Upgrade): Promise<void> {
    const isExhausted =
      this.#openedCount >= TUNNEL_SOCKETS_MAX || Date.now() > this.#acceptsSocketsUntilMs
    if (isExhausted || this.#sockets.has(socketNumber)) {
      return this.#closeTunnel()
    }

    this.#reserveNumber(socketNumber)

    let webSocket: WebSocket | null | undefined
    try {
      webSocket = await this.#inbox?.connect(upgrade)
    } finally {
      if (webSocket) {
        this.#attach(socketNumber, webSocket)
      } else {
        this.#closeSocket(socketNumber)
      }
    }
  }

  #reserveNumber(socketNumber: number): void {
    this.#openedCount += 1
    this.#sockets.set(socketNumber, { postedLines: new LineSplitter() })
  }

  /** Starts forwarding a socket's events, and tells the client that the socket is open. */
  #attach(socketNumber: number, webSocket: WebSocket): void {
    webSocket.binaryType = 'arraybuffer'
    webSocket.accept()

    const carried = this.#sockets.get(socketNumber)
    if (carried === undefined) {
      // The tunnel has closed in the meantime.
      return closeIfOpen(webSocket, CLOSE_RECONNECTING)
    }

    carried.webSocket = webSocket
    webSocket.addEventListener('message', ({ data }) => {
      const message = typeof data === 'string' ? data : new Uint8Array(data)
      this.#sendToClient({ socket: socketNumber, message })
    })

    const onClosed = ({ code, reason } = BROKEN) => {
      // By the time that this event arrives, the client may have reused the number for a new
      // socket, which must stay open.
      if (this.#sockets.get(socketNumber) === carried) {
        this.#closeSocket(socketNumber, { toClient: { code, reason } })
      }
    }

    webSocket.addEventListener('close', onClosed)
    webSocket.addEventListener('error', () => onClosed())

    if (this.#inbox !== undefined) {
      this.#sendToClient({ socket: socketNumber, key: this.#inbox.key })
    }
  }

  /** Passes the events that the client has posted on to one of its sockets. */
  #forwardPosted(socketNumber: number, text: string): void {
    const carried = this.#sockets.get(socketNumber)
    if (carried?.webSocket === undefined) {
      return // The request has crossed the socket's close event.
    }

    let hasPinged = false
    for (const line of carried.postedLines.push(text)) {
      // Anything other than a message is a close event or malformed, and ends the socket.
      const event = decodeEvent(line)
      if (event === undefined || !('message' in event)) {
        const clientCode = event !== undefined && 'code' in event ? event.code : undefined
        return this.#closeSocket(socketNumber, { clientCode })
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
        carried.webSocket.send(event.message as string | Uint8Array<ArrayBuffer>)
      } catch {
        return // The socket is closing. Its close event follows.
      }
    }

    if (carried.postedLines.bufferedLength > TUNNEL_EVENT_LENGTH_MAX) {
      return this.#closeSocket(socketNumber)
    }

    this.#enforceBufferLimit()
  }

  /** Queues an event for the client. */
  #sendToClient(event: TunnelEvent): void {
    if (this.#state !== 'open') {
      return this.#closeTunnel()
    }

    const text = `data: ${encodeEvent(event)}\n`
    this.#unread.push(text)
    this.#unreadLength += text.length
    this.#enforceBufferLimit()
    this.#wakeReader()
  }

  get #isIdle(): boolean {
    return this.#unread.length === 0 && this.#state === 'open'
  }

  /** Hands the stream its next event, or a heartbeat if none comes in time. */
  async #pull(controller: ReadableStreamDefaultController<Uint8Array>): Promise<void> {
    if (this.#isIdle) {
      const { promise, resolve } = Promise.withResolvers<void>()
      const timer = setTimeout(() => resolve(), TUNNEL_HEARTBEAT_MS)
      this.#wakeReader = resolve
      await promise
      clearTimeout(timer)
    }

    this.#keepRequestAlive()

    if (this.#isIdle) {
      return controller.enqueue(utf8(HEARTBEAT))
    }

    // We hand over one event at a time, because data that the runtime has already pulled is no
    // longer counted.
    const text = this.#unread.shift()
    if (text === undefined) {
      // The tunnel is no longer open, and the client has read everything.
      this.#closeTunnel()
      return controller.close()
    }

    this.#unreadLength -= text.length
    this.#enforceBufferLimit()
    controller.enqueue(utf8(text))
  }

  /**
   * Closes a socket, and the tunnel with its last one. Unless the client has announced that it is
   * leaving, the close code tells a room to wait for the client to reconnect.
   */
  #closeSocket(socketNumber: number, { toClient = BROKEN, clientCode }: SocketClosure = {}): void {
    const isLeaving = clientCode === CLOSE_NORMAL || clientCode === CLOSE_REVOKED
    closeIfOpen(
      this.#sockets.get(socketNumber)?.webSocket,
      isLeaving ? clientCode : CLOSE_RECONNECTING,
    )
    this.#sockets.delete(socketNumber)
    this.#sendToClient({ socket: socketNumber, ...toClient })

    if (this.#sockets.size === 0) {
      this.#closeTunnel()
    }
  }

  /** Ends the stream, which tells the client that all remaining sockets have broken. */
  #closeTunnel(code = CLOSE_RECONNECTING): void {
    this.#state = 'closed'

    for (const { webSocket } of this.#sockets.values()) {
      closeIfOpen(webSocket, code)
    }

    this.#sockets.clear()
    closeIfOpen(this.#inbox?.socket, CLOSE_NORMAL)

    this.#enforceBufferLimit()
    this.#wakeReader()
  }

  /**
   * Updates the buffer accounting. If the isolate has buffered too much, evicts the tunnels that
   * have been behind the longest.
   */
  #enforceBufferLimit(): void {
    let buffered = this.#unreadLength
    for (const { postedLines } of this.#sockets.values()) {
      buffered += postedLines.bufferedLength
    }

    bufferUsage.set(this, buffered)

    // Evicting a tunnel calls this method again, which evicts the next if that was not enough.
    const longestBehind = bufferUsage.findHolderToEvict()
    if (longestBehind !== undefined) {
      longestBehind.#evict()
    }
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
      this.#inbox?.waitUntil(sleep(2 * GOODBYE_WAIT_MS))
    }
  }

  /** The client has stopped reading. Its goodbye may still come, so we wait before closing. */
  #onClientGone(): void {
    const end = () => {
      this.#evict()
      this.#closeTunnel()
    }

    if (this.#inbox === undefined) {
      end()
    } else {
      this.#inbox.waitUntil(sleep(GOODBYE_WAIT_MS).then(end))
    }
  }

  /**
   * Frees the tunnel's buffers. This may run in the request of another tunnel, and the runtime does
   * not let one request use another's sockets. We therefore leave the sockets open, and the tunnel
   * closes them at its own next event.
   */
  #evict(): void {
    this.#state = 'evicted'
    this.#unread = []
    this.#unreadLength = 0

    for (const { postedLines } of this.#sockets.values()) {
      postedLines.clear()
    }

    this.#enforceBufferLimit()
  }
}

function closeIfOpen(socket: WebSocket | undefined, code: number): void {
  if (socket?.readyState === WebSocket.OPEN) {
    socket.close(code)
  }
}
