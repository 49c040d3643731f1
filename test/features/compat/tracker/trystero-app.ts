// An application for test pages that uses Trystero's torrent strategy.

import { joinRoom } from '@trystero-p2p/torrent'

export const received = new Set<string>()
let said = ''
let sendToAll = () => {}

export function start(host: string): void {
  const relayConfig = { urls: [`ws://${host}/compat/tracker`] }
  const room = joinRoom({ appId: 'test', relayConfig, rtcConfig: { iceServers: [] } }, 'room')
  const action = room.makeAction<string>('text', { onMessage: (text) => void received.add(text) })
  sendToAll = () => void action.send(said)
  room.onPeerJoin = sendToAll
}

export function say(text: string): void {
  said = text
  sendToAll()
}
