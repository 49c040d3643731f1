// Sends bursts and pings with Waypost's default client.

import { createClient, type PeerId } from '../../client/index.ts'
import { run } from './chat.ts'
import { createResponder, type Message, TrafficGuest } from './traffic.ts'

run({
  async host(name) {
    const waypost = createClient({ edge: '/edge' })
    const room = waypost.room(name)
    const respond = createResponder()
    const traffic = room.channel<Message>('traffic')
    traffic.on('message', (message) => {
      const answer = respond(message)
      if (answer !== undefined) {
        void traffic.send(answer)
      }
    })

    await room.ready
    return () => waypost.close()
  },

  async join(name, { answered, direct }) {
    const waypost = createClient({ edge: '/edge' })
    waypost.on('status', ({ links }) => links.some(({ via }) => via === 'direct') && direct())

    // The first ping goes to the room, and everything else to the peer who has answered it.
    let recipient: { to: PeerId } | undefined
    const traffic = waypost.room(name).channel<Message>('traffic')
    globalThis.trafficGuest = new TrafficGuest((message, priority) =>
      traffic.send(message, { ...recipient, priority }),
    )
    traffic.on('message', (answer, { from }) => {
      recipient = { to: from.id }
      trafficGuest.receive(answer)
    })

    await trafficGuest.timePing()
    answered()
  },
})
