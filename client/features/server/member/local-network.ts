// Gives the backend's client a `fetch` and WebSockets that call the edge's request handler
// directly. The Durable Object could not reach its edge over a network: it does not know the
// address, and a Worker may not be allowed to call itself.

import { SERVER_USER_ID } from '../../../../protocol/core/access/server-user.ts'
import { orAborted } from '../../../../protocol/core/base/promises.ts'
import { CLOSE_ABNORMAL, CLOSE_NORMAL } from '../../../../protocol/core/wire/frame-registry.ts'
import type { EdgeSockets } from '../../../startup/hosted.ts'
import { fetchLocally } from '../transport.ts'

/** One end of a `WebSocketPair`. */
type WorkerSocket = WebSocket & { accept(): void }

export function localNetwork(env: object): { fetch: typeof fetch; sockets: EdgeSockets } {
  const localFetch: typeof fetch = async (url, init) => {
    const access = { userId: SERVER_USER_ID, issuedAt: new Date() }
    const request = new Request(url, init)
    request.signal.throwIfAborted()

    return orAborted(fetchLocally(request, env, access), request.signal)
  }

  const sockets: EdgeSockets = {
    openWebSocket(url, subprotocols = []) {
      const headers = { Upgrade: 'websocket', 'Sec-WebSocket-Protocol': subprotocols.join(', ') }
      const upgrade = localFetch(url.href.replace(/^ws/, 'http'), { headers })
      // The client uses only the members that this class has.
      return new LocalSocket(upgrade) as unknown as WebSocket
    },
    closeWebSocket: (socket, code) => socket.close(code),
  }

  return { fetch: localFetch, sockets }
}

/** Presents the response to an upgrade request as a WebSocket that is still connecting. */
class LocalSocket {
  readyState: number = WebSocket.CONNECTING
  onmessage: ((event: MessageEvent) => void) | undefined
  onclose: ((event: { code: number; reason: string }) => void) | undefined
  #socket: WorkerSocket | undefined

  constructor(upgrade: Promise<Response & { readonly webSocket?: WorkerSocket | null }>) {
    upgrade.then(
      ({ webSocket, status }) => {
        if (webSocket) {
          this.#attachSocket(webSocket)
        } else {
          this.#handleClose(CLOSE_ABNORMAL, `status ${status}`)
        }
      },
      (error) => this.#handleClose(CLOSE_ABNORMAL, String(error)),
    )
  }

  send(message: Uint8Array<ArrayBuffer> | string): void {
    if (this.#socket?.readyState === WebSocket.OPEN) {
      this.#socket.send(message)
    }
  }

  close(code?: number): void {
    this.readyState = WebSocket.CLOSED
    if (this.#socket?.readyState === WebSocket.OPEN) {
      this.#socket.close(code)
    }
  }

  /** Starts to pass on the events of the socket that the upgrade has returned. */
  #attachSocket(socket: WorkerSocket): void {
    this.#socket = socket
    socket.binaryType = 'arraybuffer'
    socket.addEventListener('message', (event) => this.onmessage?.(event))
    socket.addEventListener('close', ({ code, reason }) => this.#handleClose(code, reason))
    socket.addEventListener('error', () => this.#handleClose(CLOSE_ABNORMAL, ''))
    socket.accept()

    // The client may have closed this socket while it was connecting.
    if (this.readyState === WebSocket.CLOSED) {
      this.close(CLOSE_NORMAL)
    } else {
      this.readyState = WebSocket.OPEN
    }
  }

  #handleClose(code: number, reason: string): void {
    if (this.readyState !== WebSocket.CLOSED) {
      this.readyState = WebSocket.CLOSED
      this.onclose?.({ code, reason })
    }
  }
}
