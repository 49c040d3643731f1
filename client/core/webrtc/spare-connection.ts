// Creates an RTCPeerConnection ahead of time, while the first room is being joined. When the first
// peer appears, webrtc-path.ts takes it, and so does not have to wait for the browser to start its
// WebRTC stack, make a certificate and ask STUN for our address.

import { SPARE_CONNECTION_MS } from '../../../protocol/core/webrtc/negotiation/limits.ts'
import { nowMs, setAlarm } from '../base/clock.ts'
import { watchNetwork, watchPageHide } from '../base/page-events.ts'
import type { IceServers } from './ice-servers.ts'

export class SpareConnection {
  #connection: RTCPeerConnection | undefined
  #stopWatching: (() => void)[] = []

  /** Rejects if the browser refuses to create the connection. */
  async prepare(servers: IceServers, closed: AbortSignal | undefined): Promise<void> {
    if (closed?.aborted) {
      return
    }

    const connection = new RTCPeerConnection()
    this.#connection = connection

    // We discard the unused connection when it expires, when the network changes, and on
    // `pagehide`. Its candidates would be outdated in another network, and an open connection can
    // keep a page out of the back/forward cache.
    const discard = () => this.take()?.close()
    const expiry = setAlarm(nowMs() + SPARE_CONNECTION_MS, discard)
    this.#stopWatching = [expiry.cancel, watchNetwork(discard), watchPageHide(discard)]
    closed?.addEventListener('abort', discard)

    // The client has already requested the edge's ICE servers while this code was downloading, so
    // this only waits for that request.
    await servers.requestEdgeInfo()

    // Gather candidates ahead of time, but not with TURN, where that would allocate ports before
    // there is any peer.
    const isStillSpare = this.#connection === connection
    if (isStillSpare && servers.hasOnlyStunForLinks) {
      const iceServers = servers.forLinks() as RTCIceServer[]
      connection.setConfiguration({
        ...connection.getConfiguration(),
        iceServers,
        iceCandidatePoolSize: 1,
      })
    }
  }

  /** The caller becomes responsible for closing the connection. */
  take(): RTCPeerConnection | undefined {
    const connection = this.#connection
    this.#connection = undefined

    for (const stop of this.#stopWatching.splice(0)) {
      stop()
    }

    return connection?.signalingState === 'closed' ? undefined : connection
  }
}
