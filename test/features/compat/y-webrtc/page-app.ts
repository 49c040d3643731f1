// A y-webrtc application for test pages. It joins two rooms over one socket, and one of the rooms
// has a password. A message counts as received once it has arrived in both rooms.

import { WebrtcProvider } from 'y-webrtc'
import { Doc } from 'yjs'

export const received = new Set<string>()
const [open, secret] = [new Doc(), new Doc()]

export function start(host: string): void {
  const options = {
    signaling: [`ws://${host}/compat/y-webrtc`],
    peerOpts: { config: { iceServers: [] } },
  }
  new WebrtcProvider('open', open, options)
  new WebrtcProvider('secret', secret, { ...options, password: 'password' })

  for (const doc of [open, secret]) {
    doc.on('update', () => {
      for (const text of open.getMap().keys()) {
        if (secret.getMap().has(text)) {
          received.add(text)
        }
      }
    })
  }
}

export function say(text: string): void {
  for (const doc of [open, secret]) {
    doc.getMap().set(text, true)
  }
}
