// The chunk of the feature `calls`, which carries the audio and video that applications share.

import { openConnections } from '../connections/index.ts'
import { getApplicationRoom, getFeatureHost, type Waypost } from '../core/index.ts'
import { extendCore, getRooms } from '../core/internals.ts'
import { Calls } from './calls.ts'

/** Does nothing on platforms without WebRTC. */
export function open(waypost: Waypost): void {
  if (typeof RTCPeerConnection !== 'function') {
    return
  }

  openConnections(waypost) // It makes streams yield to calls.

  const host = getFeatureHost(waypost, 'media')
  let calls: Calls | undefined
  const start = () => {
    calls ??= new Calls(host)
    return calls
  }

  extendCore(host, {
    addMedia: async (room, stream, to, metadata) =>
      start().share({ room: getApplicationRoom(room, 'addMedia'), stream, to, metadata }),
    hasRealtimeTraffic: () => calls?.isActive === true,
  })

  getRooms(host).onMembersChange(() => calls?.updateCalls())
  host.peers.onMessage((from, bytes) => start().receive(from, bytes))
  host.signal.addEventListener('abort', () => calls?.close(), { once: true })
}
