// Sends a file as Waypost's guide to files does.

import { connect } from '../../client/index.ts'
import { run } from './chat.ts'
import { checkSize, fileOf, wantedBytes } from './file.ts'

run({
  async host(name) {
    const connecting = connect('/edge')
    const files = (await connecting.join(name)).channel<number>('files')
    files.on('message', (bytes) => files.sendFile(fileOf(bytes)))

    const waypost = await connecting
    return () => waypost.close()
  },

  async join(name, { answered, direct }) {
    const connecting = connect('/edge')
    const files = (await connecting.join(name)).channel<number>('files')
    const received = new Promise<File>((resolve) => {
      files.on('file', (offer) => resolve(offer.accept()))
    })

    // The file could start over the relay, but this benchmark is about the direct link.
    const waypost = await connecting
    await new Promise<void>((resolve) => {
      waypost.on('status', ({ links }) => links.some(({ via }) => via === 'direct') && resolve())
    })
    direct()

    await files.send(wantedBytes)
    checkSize((await received).size)
    answered()
  },
})
