// The script of a page that runs one client. The cluster injects `recordEvent` into the page, and
// controls the client through `host`.

import { connect } from '../../support/clients/connect.ts'
import type { Event } from '../history/events.ts'
import { directLinks } from './direct-links.ts'
import { Host } from './host.ts'

declare const recordEvent: (event: Event, dateMs: number) => void

/** Keeps the original `Date.now`, because the host replaces it to simulate a wrong clock. */
const realNow = Date.now

// Routes every data channel through the gate.
const { createDataChannel } = RTCPeerConnection.prototype
RTCPeerConnection.prototype.createDataChannel = function (...args) {
  const channel = createDataChannel.apply(this, args)
  const send = channel.send.bind(channel)
  channel.send = (data: unknown) =>
    directLinks.pass(() => channel.readyState === 'open' && send(data as ArrayBuffer))
  channel.addEventListener('message', (event) => {
    event.stopImmediatePropagation()
    directLinks.pass(() => channel.onmessage?.(event))
  })
  directLinks.onCut(() => channel.close())

  return channel
}

export const host = new Host(
  ({ edges }, login) => connect(edges, login),
  (event) => recordEvent(event, realNow()),
)
