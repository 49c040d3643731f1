// The bare counterpart of a room: a Durable Object that relays frames with as little JavaScript as
// possible. It reads the receiver's slot from the same offset as in our frames, and forwards the
// frame to that socket. It has no members, limits, refusals, presence or roster. With the `greet`
// header, a join makes it send as many bytes as our room would. After hibernation, it restores each
// socket's slot from the socket's attachment.

import { DurableObject } from 'cloudflare:workers'

const BROADCAST = 0x21
const WELCOME_BYTES = 62
const MEMBER_BYTES = 65

export class BareRoom extends DurableObject {
  readonly sockets: (WebSocket | undefined)[] = []

  constructor(ctx: DurableObjectState, env: object) {
    super(ctx, env)
    for (const socket of ctx.getWebSockets()) {
      this.sockets[socket.deserializeAttachment()] = socket
    }
  }

  override fetch(request: Request): Response {
    const { 0: client, 1: server } = new WebSocketPair()

    // Browsers cannot set WebSocket headers, so they pass the slot in the query string.
    const slot = Number(
      request.headers.get('slot') ?? new URL(request.url).searchParams.get('slot'),
    )
    this.ctx.acceptWebSocket(server)
    server.serializeAttachment(slot)

    if (request.headers.has('greet')) {
      this.greet(server)
    }

    this.sockets[slot] = server
    return new Response(null, { status: 101, webSocket: client })
  }

  /**
   * Sends as many bytes as our room does on a join, because a socket that has been written to uses
   * more memory than a fresh one.
   */
  greet(joining: WebSocket): void {
    joining.send(new Uint8Array(WELCOME_BYTES + this.sockets.length * MEMBER_BYTES))
    for (const socket of this.sockets) {
      socket?.send(new Uint8Array(1 + MEMBER_BYTES))
    }
  }

  override webSocketMessage(from: WebSocket, message: ArrayBuffer): void {
    const frame = new DataView(message)
    if (frame.getUint8(0) === BROADCAST) {
      for (const socket of this.sockets) {
        if (socket !== undefined && socket !== from) {
          socket.send(message)
        }
      }
    } else {
      this.sockets[frame.getUint16(1)]?.send(message)
    }
  }

  override webSocketClose(socket: WebSocket): void {
    delete this.sockets[this.sockets.indexOf(socket)]
    socket.close(1000, '')
  }
}
