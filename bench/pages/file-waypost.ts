// Sends a file as Waypost's guide to files does.

import { createClient, type WaypostError } from '../../client/index.ts'
import { run } from './chat.ts'
import { checkSize, fileOf, wantedBytes } from './file.ts'

/** A visit ends when the guest has the file, which may be before its confirmation is here. */
function ignoreClosing(error: WaypostError): void {
  if (error.code !== 'closed') {
    throw error
  }
}

run({
  async host(name) {
    const waypost = createClient({ edge: '/edge' })
    const room = waypost.room(name)
    const files = room.channel<number>('files')
    files.on('message', (bytes) => files.sendFile(fileOf(bytes)).catch(ignoreClosing))

    await room.ready
    return () => waypost.close()
  },

  async join(name, { answered, direct }) {
    const waypost = createClient({ edge: '/edge' })
    const files = waypost.room(name).channel<number>('files')
    const received = new Promise<File>((resolve) => {
      files.on('file', (offer) => resolve(offer.accept()))
    })

    // The file could start over the relay, but this benchmark is about the direct link.
    await new Promise<void>((resolve) => {
      waypost.on('status', ({ links }) => links.some(({ via }) => via === 'direct') && resolve())
    })
    direct()

    await files.send(wantedBytes)
    checkSize((await received).size)
    answered()
  },
})
