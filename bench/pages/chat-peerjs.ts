// A chat with PeerJS, which can send only once its direct connection is open.

import { run } from './chat.ts'
import { hostWithPeerJs, joinWithPeerJs } from './peerjs.ts'

run({
  host: (room) => hostWithPeerJs(room, () => 'Welcome'),

  async join(room, { answered, direct }) {
    const connection = await joinWithPeerJs(room)
    direct()
    await connection.on('data', answered).send('Hello')
  },
})
