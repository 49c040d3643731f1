// A chat with Trystero's torrent strategy, which finds peers through a WebTorrent tracker.

import { joinRoom } from '@trystero-p2p/torrent'
import { run } from './chat.ts'

const enter = (port: string, room: string) =>
  joinRoom(
    {
      appId: 'bench',
      relayConfig: { urls: [`ws://127.0.0.1:${port}`] },
      rtcConfig: { iceServers: [] },
    },
    room,
  )

run({
  async host(port, name) {
    const room = enter(port, name)
    const chat = room.makeAction<string>('chat', {
      onMessage: (): void => void chat.send('Welcome'),
    })
    // Trystero has no event for having reached the tracker, so allow enough time for that.
    await new Promise((resolve) => setTimeout(resolve, 600))
    return () => room.leave()
  },
  async join(port, name, { answered, direct }) {
    const room = enter(port, name)
    const chat = room.makeAction<string>('chat', { onMessage: answered })
    await new Promise((resolve) => {
      room.onPeerJoin = resolve
    })
    direct()
    return () => chat.send('Hello')
  },
})
