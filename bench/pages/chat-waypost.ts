// The chat from Waypost's README.

import { connect } from '../../client/index.ts'
import { run } from './chat.ts'

run({
  async host(port, name) {
    const waypost = await connect(`http://127.0.0.1:${port}/edge`)
    const chat = (await waypost.join(name, { presence: { name: 'Host' } })).channel('chat')
    chat.on('message', () => void chat.send('Welcome'))
    return () => waypost.close()
  },
  async join(port, name, { answered, direct }) {
    const waypost = await connect(`http://127.0.0.1:${port}/edge`)
    waypost.on('status', ({ links }) => links.some(({ via }) => via === 'direct') && direct())
    const chat = (await waypost.join(name, { presence: { name: 'Guest' } })).channel('chat')
    chat.on('message', answered)
    return () => chat.send('Hello')
  },
})
