// The guest sends a file to the host, and meanwhile times chat messages that the host echoes.

import { createClient } from '../../client/index.ts'
import { run } from './chat.ts'
import { checkSize, fileOf, wantedBytes } from './file.ts'

const CHAT_INTERVAL_MS = 100

declare global {
  /** Resolves once every message that was sent during the transfer has come back. */
  var chatRoundTripsMs: Promise<number[]>
}

run({
  async host(name) {
    const waypost = createClient({ edge: '/edge' })
    const room = waypost.room(name)
    const [files, chat] = [room.channel<number>('files'), room.channel<number>('chat')]
    files.on('file', async (offer) => files.send((await offer.accept()).size))
    chat.on('message', (index) => void chat.send(index))

    await room.ready
    return () => waypost.close()
  },

  async join(name, { answered, direct }) {
    const waypost = createClient({ edge: '/edge' })
    const room = waypost.room(name)
    const [files, chat] = [room.channel<number>('files'), room.channel<number>('chat')]
    const receivedBytes = new Promise<number>((resolve) => files.on('message', resolve))

    await new Promise<void>((resolve) => {
      waypost.on('status', ({ links }) => links.some(({ via }) => via === 'direct') && resolve())
    })
    direct()

    const onEchoes: (() => void)[] = []
    chat.on('message', (index) => onEchoes[index]?.())

    async function timeRoundTrip(): Promise<number> {
      const sentAtMs = performance.now()
      const echoed = new Promise<void>((resolve) => onEchoes.push(resolve))
      await Promise.all([chat.send(onEchoes.length - 1), echoed])

      return performance.now() - sentAtMs
    }

    const roundTrips: Promise<number>[] = []
    const chatting = setInterval(() => roundTrips.push(timeRoundTrip()), CHAT_INTERVAL_MS)
    const [bytes] = await Promise.all([receivedBytes, files.sendFile(fileOf(wantedBytes))])
    checkSize(bytes)

    clearInterval(chatting)
    globalThis.chatRoundTripsMs = Promise.all(roundTrips)
    answered()
  },
})
