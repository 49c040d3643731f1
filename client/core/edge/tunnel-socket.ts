// A stand-in for a WebSocket on networks that block them. It sends and receives through an HTTP
// *tunnel*, which several sockets share (tunnel.ts).

import { BROKEN, encodeEvent, type TunnelEvent } from '../../../protocol/core/edge/tunnel/events.ts'
import { CLOSE_NORMAL } from '../../../protocol/core/wire/frame-registry.ts'

/** What a socket needs from the tunnel that carries it. */
export interface TunnelPort {
  /** `line` is an encoded event. */
  send(line: string): void
  close(code: number): void
}

/** Implements the subset of the WebSocket interface that the client uses. */
export class TunnelSocket {
  readyState: WebSocket['readyState'] = WebSocket.CONNECTING
  binaryType: BinaryType = 'arraybuffer'
  onmessage: ((event: MessageEvent) => void) | null = null
  onclose: ((event: CloseEvent) => void) | null = null
  /** Undefined while the socket waits for a tunnel. */
  #port: TunnelPort | undefined

  /** True until the socket starts to close. */
  get isWanted(): boolean {
    return this.readyState < WebSocket.CLOSING
  }

  /** Called by the tunnel that takes this socket on. */
  attach(port: TunnelPort): void {
    this.#port = port
  }

  send(message: string | Uint8Array): void {
    this.#port?.send(encodeEvent({ message }))
  }

  /** Sends what is queued, and emits `close` when the edge has closed its end. */
  close(code = CLOSE_NORMAL): void {
    if (this.#port === undefined) {
      // The socket has no tunnel yet, so there is nobody to tell. It closes at once, as if broken.
      this.receive(BROKEN)
    } else if (this.isWanted) {
      this.readyState = WebSocket.CLOSING
      this.#port.close(code)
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
      // The edge sends the tunnel's credential (`key`) when it has opened its end. If `close()` was
      // called in the meantime, the socket stays closing.
      this.readyState = this.isWanted ? WebSocket.OPEN : WebSocket.CLOSING
    } else if ('message' in event) {
      const { message } = event
      const data = typeof message === 'string' ? message : message.buffer
      this.onmessage?.({ data } as MessageEvent)
    } else {
      this.readyState = WebSocket.CLOSED
      // Like a real WebSocket, emit `close` after the call that caused it has returned.
      queueMicrotask(() => this.onclose?.(event as CloseEvent))
    }
  }
}
