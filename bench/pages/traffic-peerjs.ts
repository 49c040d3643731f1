// Sends bursts and pings with PeerJS, which has no priorities.

import { run } from './chat.ts'
import { hostWithPeerJs, joinWithPeerJs } from './peerjs.ts'
import { createResponder, TrafficGuest } from './traffic.ts'

run({
  host: (room) => hostWithPeerJs(room, createResponder()),

  async join(room, { answered, direct }) {
    const connection = await joinWithPeerJs(room)
    direct()

    globalThis.trafficGuest = new TrafficGuest((message) => connection.send(message))
    connection.on('data', (answer) => trafficGuest.receive(answer))

    await trafficGuest.timePing()
    answered()
  },
})
