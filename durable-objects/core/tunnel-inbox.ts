// Forwards a tunnel client's POST requests to the isolate that holds the tunnel, since each request
// may reach a different isolate. The object stores nothing and hibernates between requests.

import { EdgeObject } from './edge-object.ts'
import { refuseOtherRouter } from './sockets/upgrade.ts'
import { answerClose, sendTo } from './sockets/websocket.ts'

export class TunnelInbox extends EdgeObject<unknown> {
  /** Called once, by the Worker that holds the tunnel. */
  override fetch(request: Request): Response {
    return refuseOtherRouter(request) ?? this.#accept()
  }

  #accept(): Response {
    const { 0: client, 1: server } = new WebSocketPair()
    this.ctx.acceptWebSocket(server)
    return new Response(null, { status: 101, webSocket: client })
  }

  /** Returns false if the tunnel has closed. */
  forward(text: string): boolean {
    return this.ctx.getWebSockets().some((socket) => sendTo(socket, text))
  }

  override webSocketClose(socket: WebSocket, code: number, reason: string): void {
    answerClose(socket, code, reason)
  }

  /** Called by the health route. */
  probe(): void {}
}
