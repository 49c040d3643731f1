// A chat with partysocket. The server, bare/partyserver.ts, forwards every message, so there is
// never a direct connection.

import { PartySocket } from 'partysocket'
import { run } from './chat.ts'

const enter = (room: string) =>
  new PartySocket({ host: location.host, protocol: 'wss', party: 'chat', room })

run({
  async host(room) {
    const socket = enter(room)
    socket.addEventListener('message', () => socket.send('Welcome'))
    await new Promise((resolve) => socket.addEventListener('open', resolve))

    return () => socket.close()
  },

  async join(room, { answered }) {
    const socket = enter(room)
    socket.addEventListener('message', answered)
    socket.send('Hello') // partysocket queues the message until the socket is open.
  },
})
