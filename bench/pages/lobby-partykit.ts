// A list of members with partysocket. The server, bare/partyserver.ts, knows everyone's name.

import { PartySocket } from 'partysocket'
import { run } from './lobby.ts'

run(async (room, show) => {
  const query = { name: 'Newcomer' }
  const socket = new PartySocket({
    host: location.host,
    protocol: 'wss',
    party: 'lobby',
    room,
    query,
  })

  const names: string[] = []
  socket.addEventListener('message', ({ data }) => {
    names.push(...JSON.parse(data))
    show(names)
  })
})
