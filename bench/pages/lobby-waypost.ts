// A list of members with Waypost, whose presence is encrypted end to end.

import { createClient } from '../../client/index.ts'
import { run } from './lobby.ts'

run(async (name, show) => {
  const room = createClient({ edge: '/edge' }).room(name, { presence: { name: 'Newcomer' } })
  room.on('change', () => show(room.peers.map((peer) => peer.presence.name)))

  // If the room refuses us, this fails the benchmark with the cause.
  await room.ready
})
