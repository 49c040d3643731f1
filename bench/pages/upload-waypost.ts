// The guest sends a file to the host, and meanwhile times chat messages that the host echoes.

import { connect } from '../../client/index.ts'
import { run } from './chat.ts'
import { checkSize, fileOf, wantedBytes } from './file.ts'

const CHAT_INTERVAL_MS = 100

declare global {
  /** Resolves once every message that was sent during the transfer has come back. */
  var chatRoundTripsMs: Promise<number[]>
}

run({
  async host(name) {
    const connecting = connect('/edge')
    const room = await connecting.join(name)
    const [files, chat] = [room.channel<number>('files'), room.channel<number>('chat')]
    files.on('file', async (offer) => files.send((await offer.accept()).size))
    chat.on('message', (index) => void chat.send(index))

    const waypost = await connecting
    return () => waypost.close()
  },

  async join(name, { answered, direct }) {
    const connecting = connect('/edge')
    const room = await connecting.join(name)
    const [files, chat] = [room.channel<number>('files'), room.channel<number>('chat')]
    const receivedBytes = new Promise<number>((resolve) => files.on('message', resolve))

    const waypost = await connecting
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
