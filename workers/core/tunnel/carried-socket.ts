// One of the sockets that a tunnel carries over HTTP. The Worker holds the client's end of a real
// WebSocket, and passes messages between it and the client.

import {
  BROKEN,
  decodeEvent,
  LineSplitter,
  TUNNEL_EVENT_LENGTH_MAX,
} from '../../../protocol/core/edge/tunnel/events.ts'
import {
  CLOSE_NORMAL,
  CLOSE_RECONNECTING,
  CLOSE_REVOKED,
  KEEP_ALIVE_PING,
} from '../../../protocol/core/wire/frame-registry.ts'

/** The client refers to each socket by a number. This is the one with which a tunnel is opened. */
export const FIRST_SOCKET = 0

export interface CloseReason {
  readonly code: number
  readonly reason: string
}

interface SocketListener {
  onMessage(message: string | Uint8Array): void
  onClose(reason: CloseReason): void
}

export class CarriedSocket {
  /** Undefined while the socket is being opened. */
  #webSocket: WebSocket | undefined
  /** The client posts one event per line, and a line may continue in its next request. */
  readonly #postedLines = new LineSplitter()

  get bufferedLength(): number {
    return this.#postedLines.bufferedLength
  }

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
    for (const line of this.#postedLines.push(text)) {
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

    return this.bufferedLength > TUNNEL_EVENT_LENGTH_MAX ? CLOSE_RECONNECTING : undefined
  }

  dropBuffer(): void {
    this.#postedLines.clear()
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
