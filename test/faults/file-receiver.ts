// A process that accepts one file and prints its hash. The reproduction `file-frozen` freezes it
// halfway.

import { hash } from 'node:crypto'
import { connectInNode } from '../support/clients/node-client.ts'

const waypost = await connectInNode(process.argv[2]!, { webrtc: false })
const room = await waypost.room('room').ready
room.channel('chat').on('file', async (offer) => {
  const file = await offer.accept()
  process.stdout.write(hash('sha256', new Uint8Array(await file.arrayBuffer())))
})
