// Replaces the package node-datachannel in the bundle of client processes. It is the real library,
// with every data channel routed through the gate of direct-links.ts. The library's prototypes are
// read-only, so they cannot be patched in place.

import { createRequire } from 'node:module'
import type * as Library from 'node-datachannel'
import { directLinks } from './direct-links.ts'

const library: typeof Library = createRequire(import.meta.url)('node-datachannel')

export class PeerConnection extends library.PeerConnection {
  override createDataChannel(...args: Parameters<Library.PeerConnection['createDataChannel']>) {
    const channel = super.createDataChannel(...args)
    const send = channel.sendMessageBinary.bind(channel)
    const listen = channel.onMessage.bind(channel)
    const whileOpen = (action: () => void) => directLinks.pass(() => channel.isOpen() && action())
    const gated: Pick<Library.DataChannel, 'sendMessageBinary' | 'onMessage'> = {
      sendMessageBinary(bytes) {
        whileOpen(() => send(bytes))
        return true
      },
      onMessage: (listener) => listen((message) => directLinks.pass(() => listener(message))),
    }

    for (const [name, value] of Object.entries(gated)) {
      Object.defineProperty(channel, name, { value })
    }

    directLinks.onCut(() => channel.close())
    return channel
  }
}
