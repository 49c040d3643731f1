// Hosts and joins with PeerJS. It has no rooms, so the host uses the room's name as its id.

import { type DataConnection, Peer } from 'peerjs'
import { iceServers, query } from './chat.ts'

const options = { host: location.hostname, port: Number(location.port), config: { iceServers } }

export async function hostWithPeerJs(room: string, answer: (message: unknown) => unknown) {
  const peer = new Peer(room, options)
  peer.on('connection', (connection) => {
    connection.on('data', (message) => connection.send(answer(message)))
  })

  await new Promise((resolve) => peer.on('open', resolve))
  return () => peer.destroy()
}

/** Resolves when the direct connection is open. */
export async function joinWithPeerJs(room: string): Promise<DataConnection> {
  const peer = query.ownId ? new Peer(crypto.randomUUID(), options) : new Peer(options)

  // PeerJS loses a `connect()` that is called before this event.
  await new Promise((resolve) => peer.on('open', resolve))
  const connection = peer.connect(room)
  await new Promise<void>((resolve) => connection.on('open', resolve))

  return connection
}
