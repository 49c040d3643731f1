// A list of members with Waypost, whose presence is encrypted end to end.

import { connect } from '../../client/index.ts'
import { run } from './lobby.ts'

run(async (name, show) => {
  const room = await connect('/edge').join(name, { presence: { name: 'Newcomer' } })
  const update = () => show(room.peers.map((peer) => peer.presence.name))
  room.on('join', update)
  room.on('update', update)
  update()
})
