// A stand-in for a WebSocket on networks that block them. It receives its events from an HTTP
// *tunnel*, a long streaming response that several sockets share (tunnel.ts), and sends its own
// events as POST requests. Only one request is in flight at a time, so the events arrive in order.

import { sleep } from '../../../protocol/core/base/promises.ts'
import {
  BROKEN,
  encodeEvent,
  TUNNEL_POST_LENGTH_MAX,
  type TunnelEvent,
} from '../../../protocol/core/edge/tunnel/events.ts'
import { CLOSE_NORMAL } from '../../../protocol/core/wire/frame-registry.ts'

/**
 * Minimum interval between a socket's requests, because all clients behind one proxy share a rate
 * limit.
 */
const POST_PERIOD_MS = 50

/** What a socket needs from the tunnel that carries it. */
export interface TunnelPort {
  /** Never rejects, because a failure ends the tunnel and its sockets. */
  post(text: string): Promise<void>
  onClosing(): void
}

/** Implements the subset of the WebSocket interface that the client uses. */
export class TunnelSocket {
  readyState: WebSocket['readyState'] = WebSocket.CONNECTING
  binaryType: BinaryType = 'arraybuffer'
  onmessage: ((event: MessageEvent) => void) | null = null
  onclose: ((event: CloseEvent) => void) | null = null
  /** Undefined while the socket waits for a tunnel. */
  port: TunnelPort | undefined
  #isOpenAtEdge = false
  /** The encoded events that wait for the next request. */
  #unsent = ''
  #isPosting = false

  /** True until the socket starts to close. */
  get isWanted(): boolean {
    return this.readyState < WebSocket.CLOSING
  }

  send(message: string | Uint8Array): void {
    this.#enqueue({ message })
  }

  /** Sends what is queued, and emits `close` when the edge has closed its end. */
  close(code = CLOSE_NORMAL): void {
    if (this.port === undefined) {
      // The socket has no tunnel yet, so there is nobody to tell.
      this.receive(BROKEN)
    } else if (this.isWanted) {
      this.readyState = WebSocket.CLOSING
      this.#enqueue({ code, reason: '' })
      this.port.onClosing()
    }
  }

  /**
   * Handles an event from the tunnel's stream: the socket has opened, has a message, or has closed.
   */
  receive(event: TunnelEvent): void {
    if (this.readyState === WebSocket.CLOSED) {
      return
    }

    if ('key' in event) {
      // The edge has opened its end. If the owner has closed the socket meanwhile, it stays
      // closing, and the queued close event can now be sent.
      this.#isOpenAtEdge = true
      this.readyState = this.isWanted ? WebSocket.OPEN : WebSocket.CLOSING
      void this.#flush()
    } else if ('message' in event) {
      const { message } = event
      const data = typeof message === 'string' ? message : message.buffer
      this.onmessage?.({ data } as MessageEvent)
    } else {
      this.#isOpenAtEdge = false
      this.readyState = WebSocket.CLOSED
      // Like a real WebSocket, emit `close` after the call that caused it has returned.
      queueMicrotask(() => this.onclose?.(event as CloseEvent))
    }
  }

  #enqueue(event: TunnelEvent): void {
    this.#unsent += encodeEvent(event)
    void this.#flush()
  }

  /** Posts the queued events, one request at a time. An event may span several requests. */
  async #flush(): Promise<void> {
    if (this.#isPosting) {
      return
    }

    this.#isPosting = true

    while (this.#unsent !== '' && this.#isOpenAtEdge) {
      const text = this.#unsent.slice(0, TUNNEL_POST_LENGTH_MAX)
      this.#unsent = this.#unsent.slice(text.length)
      await Promise.all([this.port?.post(text), sleep(POST_PERIOD_MS)])
    }

    this.#isPosting = false
  }
}
