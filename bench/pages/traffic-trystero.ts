// Sends bursts and pings with Trystero, which has no priorities.

import { run } from './chat.ts'
import { createResponder, type Message, TrafficGuest } from './traffic.ts'
import { announced, enter, peerJoined } from './trystero.ts'

run({
  async host(name) {
    const room = enter(name)
    const respond = createResponder()
    const answers = room.makeAction<Message>('answer')
    room.makeAction<Message>('traffic', {
      async onMessage(message) {
        const answer = respond(message)
        if (answer !== undefined) {
          await answers.send(answer)
        }
      },
    })
    await announced()

    return () => room.leave()
  },

  async join(name, { answered, direct }) {
    const room = enter(name)
    const traffic = room.makeAction<Message>('traffic')
    globalThis.trafficGuest = new TrafficGuest((message) => traffic.send(message))
    room.makeAction<Message>('answer', { onMessage: (answer) => trafficGuest.receive(answer) })

    await peerJoined(room)
    direct()

    await trafficGuest.timePing()
    answered()
  },
})
