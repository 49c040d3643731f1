// Answers a request for a tunnel whose first socket the edge has refused. Such a socket only sends
// its reason and closes, so we stream those events to the client and open no tunnel.

import { CLOSE_RECONNECTING } from '../../../protocol/core/wire/frame-registry.ts'
import { CarriedSocket, FIRST_SOCKET } from './carried-socket.ts'
import { EventStream } from './event-stream.ts'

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
