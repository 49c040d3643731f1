// Sends a file with Trystero, which splits large messages into chunks by itself.

import { run } from './chat.ts'
import { checkSize, fileOf, wantedBytes } from './file.ts'
import { announced, enter, peerJoined } from './trystero.ts'

run({
  async host(name) {
    const room = enter(name)
    const files = room.makeAction<Blob>('file')
    room.makeAction<number>('request', { onMessage: (bytes) => files.send(fileOf(bytes)) })
    await announced()

    return () => room.leave()
  },

  async join(name, { answered, direct }) {
    const room = enter(name)
    const received = Promise.withResolvers<Uint8Array>()
    room.makeAction<Uint8Array>('file', { onMessage: (file) => received.resolve(file) })

    const requests = room.makeAction<number>('request')
    await peerJoined(room)
    direct()

    await requests.send(wantedBytes)
    checkSize((await received.promise).byteLength)
    answered()
  },
})
