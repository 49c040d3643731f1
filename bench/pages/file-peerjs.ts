// Sends a file with PeerJS, which splits large messages into chunks by itself.

import { run } from './chat.ts'
import { checkSize, fileOf, wantedBytes } from './file.ts'
import { hostWithPeerJs, joinWithPeerJs } from './peerjs.ts'

run({
  host: (room) => hostWithPeerJs(room, (bytes) => fileOf(Number(bytes))),

  async join(room, { answered, direct }) {
    const connection = await joinWithPeerJs(room)
    direct()

    const received = new Promise((resolve) => connection.on('data', resolve))
    await connection.send(wantedBytes)
    checkSize(((await received) as ArrayBuffer).byteLength)
    answered()
  },
})
