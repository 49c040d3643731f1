// A chat with Trystero, which can send only once its direct connection is open.

import { run } from './chat.ts'
import { announced, enter, peerJoined } from './trystero.ts'

run({
  async host(name) {
    const room = enter(name)
    const chat = room.makeAction<string>('chat', {
      onMessage: (): Promise<void> => chat.send('Welcome'),
    })
    await announced()

    return () => room.leave()
  },

  async join(name, { answered, direct }) {
    const room = enter(name)
    const chat = room.makeAction<string>('chat', { onMessage: answered })
    await peerJoined(room)
    direct()
    await chat.send('Hello')
  },
})
