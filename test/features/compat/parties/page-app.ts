// A partysocket application for test pages. The room does not store messages, so each page sends
// its text repeatedly.

import { PartySocket } from 'partysocket'

export const received = new Set<string>()
let said = ''

export function start(host: string): void {
  const socket = new PartySocket({ host, party: 'chat', room: 'lobby' })
  socket.addEventListener('message', ({ data }) => received.add(data))
  setInterval(() => socket.readyState === socket.OPEN && socket.send(said), 200)
}

export function say(text: string): void {
  said = text
}
