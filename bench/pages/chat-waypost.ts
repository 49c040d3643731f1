// The chat from Waypost's README.

import { createClient } from '../../client/index.ts'
import { run } from './chat.ts'

run({
  async host(name) {
    const waypost = createClient({ edge: '/edge' })
    const room = waypost.room(name, { presence: { name: 'Host' } })
    const chat = room.channel('chat')
    chat.on('message', () => chat.send('Welcome'))

    await room.ready
    return () => waypost.close()
  },

  async join(name, { answered, direct }) {
    const waypost = createClient({ edge: '/edge' })
    const room = waypost.room(name, { presence: { name: 'Guest' } })
    const chat = room.channel('chat')
    chat.on('message', answered)

    waypost.on('status', ({ links }) => links.some(({ via }) => via === 'direct') && direct())
    await chat.send('Hello')
  },
})
