// One open HTTP tunnel. The Worker holds the client end of a WebSocket to a Durable Object.
// Messages from the object are streamed to the real client as server-sent events, and the client's
// POST requests arrive through a `TunnelInbox`. Buffered data is limited per isolate.

import { utf8 } from '../../../protocol/core/base/bytes.ts'
import {
  decodeEvent,
  encodeEvent,
  LineSplitter,
  TUNNEL_EVENT_LENGTH_MAX,
  TUNNELS_HELD_MAX,
  type TunnelEvent,
} from '../../../protocol/core/edge/tunnel/events.ts'
import {
  CLOSE_RECONNECTING,
  CLOSE_REVOKED,
  KEEP_ALIVE_PING,
} from '../../../protocol/core/wire/frame-registry.ts'

/**
 * How often an idle tunnel sends a heartbeat. workerd notices that a client is gone only when a
 * write fails.
 */
const TUNNEL_HEARTBEAT_MS = 3_000

const NORMAL = 1000
/** A server-sent comment, which clients ignore. */
const HEARTBEAT = ':\n\n'
/** Clients reconnect after this close code, just as they do when a socket breaks. */
const BROKEN = { code: 1006, reason: '' }

/**
 * The number of buffered characters for each tunnel in this isolate. Tunnels are ordered by the
 * time at which they started buffering.
 */
const bufferedByTunnel = new Map<Tunnel, number>()
let bufferedTotal = 0

export class Tunnel {
  /**
   * Server-sent events. They stay in `#unread` until the client reads, so that they can be counted
   * and dropped.
   */
  readonly events = new ReadableStream<Uint8Array>(
    { pull: (controller) => this.#pull(controller), cancel: () => this.#cancel() },
    { highWaterMark: 0 },
  )
  readonly #socket: WebSocket
  readonly #posted = new LineSplitter()
  #inbox: WebSocket | undefined
  #unread: string[] = []
  #unreadLength = 0
  #wakeReader = () => {}
  #state: 'open' | 'evicted' | 'closed' = 'open'

  /** A refused socket has no inbox, because its tunnel only delivers the reason for the refusal. */
  constructor(socket: WebSocket, inbox?: { readonly socket: WebSocket; readonly key: string }) {
    this.#socket = socket
    if (inbox !== undefined) this.#listen(inbox.socket, inbox.key)
    socket.binaryType = 'arraybuffer'
    socket.addEventListener('message', ({ data }) =>
      this.#write({ message: typeof data === 'string' ? data : new Uint8Array(data) }),
    )
    socket.addEventListener('close', ({ code, reason }) => this.#close({ code, reason }))
    socket.addEventListener('error', () => this.#close(BROKEN))
    socket.accept()
  }

  #listen(inbox: WebSocket, key: string): void {
    this.#inbox = inbox
    inbox.addEventListener('message', ({ data }) => this.#read(`${data}`))
    inbox.addEventListener('close', () => this.#close(BROKEN))
    inbox.addEventListener('error', () => this.#close(BROKEN))
    inbox.accept()
    this.#write({ key })
  }

  #read(text: string): void {
    if (this.#state !== 'open') return this.#close(BROKEN)
    let hasPinged = false
    for (const line of this.#posted.push(text)) {
      const event = decodeEvent(line)
      if (event === undefined || !('message' in event))
        return this.#close(BROKEN, event && 'code' in event ? event.code : undefined)
      // The platform answers pings itself, bypassing the object's rate limits, so we forward at
      // most one per request.
      if (event.message === KEEP_ALIVE_PING && hasPinged) continue
      hasPinged ||= event.message === KEEP_ALIVE_PING
      try {
        this.#socket.send(event.message as string | Uint8Array<ArrayBuffer>)
      } catch {
        return // The socket is closing. Its close event follows.
      }
    }
    if (this.#posted.held > TUNNEL_EVENT_LENGTH_MAX) return this.#close(BROKEN)
    this.#account()
  }

  #write(event: TunnelEvent): void {
    if (this.#state !== 'open') return this.#close(BROKEN)
    const text = `data: ${encodeEvent(event)}\n`
    this.#unread.push(text)
    this.#unreadLength += text.length
    this.#account()
    this.#wakeReader()
  }

  get #isIdle(): boolean {
    return this.#unread.length === 0 && this.#state === 'open'
  }

  async #pull(controller: ReadableStreamDefaultController<Uint8Array>): Promise<void> {
    if (this.#isIdle) {
      const { promise, resolve } = Promise.withResolvers<void>()
      const timer = setTimeout(() => resolve(), TUNNEL_HEARTBEAT_MS)
      this.#wakeReader = resolve
      await promise
      clearTimeout(timer)
    }
    if (this.#isIdle) return controller.enqueue(utf8(HEARTBEAT))
    // We hand over one event at a time, because data that the runtime has already pulled is no
    // longer counted.
    const text = this.#unread.shift()
    if (text === undefined) {
      this.#close(BROKEN)
      return controller.close()
    }
    this.#unreadLength -= text.length
    this.#account()
    controller.enqueue(utf8(text))
  }

  /**
   * Closes the tunnel. Unless the client has announced that it is leaving, the close code tells a
   * room to wait for the client to reconnect.
   */
  #close(event: { readonly code: number; readonly reason: string }, code?: number): void {
    if (this.#state === 'open') this.#write(event)
    this.#state = 'closed'
    this.#posted.clear()
    this.#account()
    this.#wakeReader()
    for (const socket of [this.#socket, this.#inbox])
      if (socket?.readyState === WebSocket.OPEN)
        socket.close(code === NORMAL || code === CLOSE_REVOKED ? code : CLOSE_RECONNECTING)
  }

  /**
   * Updates the buffer accounting. If the isolate has buffered too much, evicts the tunnels that
   * have been behind the longest.
   */
  #account(): void {
    const held = this.#unreadLength + this.#posted.held
    bufferedTotal += held - (bufferedByTunnel.get(this) ?? 0)
    if (held === 0) bufferedByTunnel.delete(this)
    else bufferedByTunnel.set(this, held)
    if (bufferedTotal > TUNNELS_HELD_MAX) (bufferedByTunnel.keys().next().value as Tunnel).#evict()
  }

  #cancel(): void {
    this.#evict()
    this.#close(BROKEN)
  }

  /**
   * Frees the buffers but leaves the sockets open, because the runtime does not let one request use
   * another request's sockets. The sockets are closed at the tunnel's next event.
   */
  #evict(): void {
    this.#state = 'evicted'
    this.#unread = []
    this.#unreadLength = 0
    this.#posted.clear()
    this.#account()
  }
}
