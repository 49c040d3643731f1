// A chat with PeerJS. It has no rooms, so the host uses the room's name as its id.

import { Peer } from 'peerjs'
import { run } from './chat.ts'

const optionsFor = (port: string) => ({
  host: '127.0.0.1',
  port: Number(port),
  config: { iceServers: [] },
})

run({
  async host(port, room) {
    const peer = new Peer(room, optionsFor(port))
    peer.on('connection', (connection) => connection.on('data', () => connection.send('Welcome')))
    await new Promise((resolve) => peer.on('open', resolve))
    return () => peer.destroy()
  },
  async join(port, room, { answered, direct }) {
    const peer = new Peer(optionsFor(port))
    // PeerJS loses a `connect()` that is called before this event.
    await new Promise((resolve) => peer.on('open', resolve))
    const connection = peer.connect(room).on('data', answered)
    await new Promise<void>((resolve) => connection.on('open', resolve))
    direct()
    return () => connection.send('Hello')
  },
})
