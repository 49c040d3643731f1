// Subscribes with partysocket. The server, bare/partyserver.ts, broadcasts every message.

import { PartySocket } from 'partysocket'
import { run } from './topic.ts'

run(async (onMessage) => {
  const socket = new PartySocket({
    host: location.host,
    protocol: 'wss',
    party: 'chat',
    room: 'news',
  })
  socket.addEventListener('message', ({ data }) => onMessage(data))

  await new Promise((resolve) => socket.addEventListener('open', resolve))
  return (text) => socket.send(text)
})
