// The media feature, which carries the audio and video that applications share in rooms.

import { lazy } from '../../protocol/core/base/promises.ts'
import { accessOf, hostOf, loadFailed, type Waypost } from '../core/index.ts'
import type { CallStatus } from './call.ts'
import type { Calls } from './calls.ts'

declare module '../core/index.ts' {
  interface FeatureStatus {
    /** Undefined before the first call. */
    readonly media?: readonly CallStatus[]
  }
}

/**
 * Does nothing on platforms without WebRTC. The rest of the code loads with the first stream that
 * we or a peer share.
 */
export function openMedia(waypost: Waypost): void {
  if (typeof RTCPeerConnection !== 'function') return
  const host = hostOf(waypost, 'media')
  let calls: Calls | undefined
  const open = lazy(async () => {
    calls = new (await import('./calls.ts').catch(loadFailed)).Calls(host)
    return calls
  })
  host.extend({
    addMedia: async (room, stream, to, metadata) =>
      (await open()).share({ room: accessOf(room, 'addMedia'), stream, to, metadata }),
    hasRealtimeTraffic: () => calls?.isActive === true,
  })
  host.rooms.onMembersChange(() => calls?.membersChanged())
  // All signals wait for the same promise, which keeps an offer ahead of its candidates.
  host.onMessage((from, bytes) => {
    open().then((loaded) => loaded.receive(from, bytes), host.reportFailure('loading'))
  })
  host.signal.addEventListener('abort', () => calls?.close(), { once: true })
}
