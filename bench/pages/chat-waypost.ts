// The chat from Waypost's README.

import { connect } from '../../client/index.ts'
import { run } from './chat.ts'

run({
  async host(name) {
    const connecting = connect('/edge')
    const room = await connecting.join(name, { presence: { name: 'Host' } })
    const chat = room.channel('chat')
    chat.on('message', () => chat.send('Welcome'))

    const waypost = await connecting
    return () => waypost.close()
  },

  async join(name, { answered, direct }) {
    const connecting = connect('/edge')
    const room = await connecting.join(name, { presence: { name: 'Guest' } })
    const chat = room.channel('chat')
    chat.on('message', answered)

    const sent = chat.send('Hello')

    const waypost = await connecting
    waypost.on('status', ({ links }) => links.some(({ via }) => via === 'direct') && direct())
    await sent
  },
})
