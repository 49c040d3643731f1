// The chunk of the feature `calls`, which carries the audio and video that applications share.

import { openConnections } from '../connections/index.ts'
import { accessOf, hostOf, type Waypost } from '../core/index.ts'
import { Calls } from './calls.ts'

/** Does nothing on platforms without WebRTC. */
export function open(waypost: Waypost): void {
  if (typeof RTCPeerConnection !== 'function') {
    return
  }

  openConnections(waypost) // It makes streams yield to calls.

  const host = hostOf(waypost, 'media')
  let calls: Calls | undefined
  const start = () => {
    calls ??= new Calls(host)
    return calls
  }

  host.extend({
    addMedia: async (room, stream, to, metadata) =>
      start().share({ room: accessOf(room, 'addMedia'), stream, to, metadata }),
    hasRealtimeTraffic: () => calls?.isActive === true,
  })

  host.rooms.onMembersChange(() => calls?.membersChanged())
  host.onMessage((from, bytes) => start().receive(from, bytes))
  host.signal.addEventListener('abort', () => calls?.close(), { once: true })
}
