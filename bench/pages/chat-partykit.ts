// A chat with partysocket. The server, bare/partyserver.ts, forwards every message, so there is
// never a direct connection.

import { PartySocket } from 'partysocket'
import { run } from './chat.ts'

const enter = (port: string, room: string) =>
  new PartySocket({ host: `127.0.0.1:${port}`, party: 'chat', room })

run({
  async host(port, room) {
    const socket = enter(port, room)
    socket.addEventListener('message', () => socket.send('Welcome'))
    await new Promise((resolve) => socket.addEventListener('open', resolve))
    return () => socket.close()
  },
  async join(port, room, { answered }) {
    const socket = enter(port, room)
    socket.addEventListener('message', answered)
    // partysocket queues the message until the socket is open.
    return () => socket.send('Hello')
  },
})
