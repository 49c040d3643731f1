// The media feature, which carries the audio and video that applications share in rooms.

import { accessOf, hostOf, type Waypost } from '../core/index.ts'
import type { CallStatus } from './call.ts'
import type { Calls } from './calls.ts'

declare module '../core/index.ts' {
  interface FeatureStatus {
    /** Undefined before the first call. */
    readonly media?: readonly CallStatus[]
  }
}

/** Does nothing on platforms without WebRTC. The rest of the code loads with the first stream that we or a peer share. */
export function openMedia(waypost: Waypost): void {
  if (typeof RTCPeerConnection !== 'function') return
  const host = hostOf(waypost, 'media')
  let calls: Calls | undefined
  const open = async () => {
    const { Calls } = await import('./calls.ts')
    calls ??= new Calls(host)
    return calls
  }
  host.extend({
    addMedia: async (room, stream, to) => (await open()).share(accessOf(room, 'addMedia'), stream, to),
    hasRealtimeTraffic: () => calls?.isActive === true,
  })
  host.rooms.onMembersChange(() => calls?.membersChanged())
  // Concurrent imports of one module can resolve in any order, so signals are chained to keep an offer ahead of its candidates.
  let received = Promise.resolve()
  host.onMessage((from, bytes) => {
    const receive = async () => (await open()).receive(from, bytes)
    received = received.then(receive, receive)
  })
  host.signal.addEventListener('abort', () => calls?.close(), { once: true })
}
