// Direct connections in a browser. Each is one RTCPeerConnection with three data channels.

import type { CarrierChannel } from '../../../protocol/core/link/frames.ts'
import {
  CONNECTIONS_MAX,
  DATAGRAM_BACKLOG_BYTES_MAX,
  EXTRA_CONNECTIONS_MAX,
  SPARE_CONNECTION_MS,
} from '../../../protocol/core/webrtc/negotiation/limits.ts'
import { nowMs, setAlarm } from '../base/clock.ts'
import { watchPageHide } from '../base/platform.ts'
import {
  type Connector,
  DATA_CHANNELS,
  type DirectPath,
  type DirectPathHost,
} from './direct-path.ts'

export class BrowserConnector implements Connector {
  readonly connectionsMax = CONNECTIONS_MAX
  readonly extraConnectionsMax = EXTRA_CONNECTIONS_MAX

  #spare: RTCPeerConnection | undefined
  #stopWatching: (() => void)[] = []

  accepts(offer: string): boolean {
    return /^m=/m.test(offer)
  }

  /**
   * Creates a spare connection while the first room is being joined. The first peer then need not
   * wait for the browser to start its WebRTC stack and make a certificate.
   *
   * It must not gather candidates ahead of time with `iceCandidatePoolSize`. If Chromium 156 uses a
   * pool that is still gathering, the candidates get the invalid component 0, and two peers with
   * only such candidates cannot connect (2027-01).
   */
  prepare(closed: AbortSignal | undefined): void {
    if (closed?.aborted) {
      return
    }

    this.#spare = new RTCPeerConnection()

    // An open connection can keep a page out of the back/forward cache.
    const discard = () => this.#takeSpare()?.close()
    const expiry = setAlarm(nowMs() + SPARE_CONNECTION_MS, discard)
    this.#stopWatching = [expiry.cancel, watchPageHide(discard)]
    closed?.addEventListener('abort', discard)
  }

  create(host: DirectPathHost, offer: string | undefined): DirectPath {
    return openPath(this.#takeSpare() ?? new RTCPeerConnection(), host, offer)
  }

  #takeSpare(): RTCPeerConnection | undefined {
    const spare = this.#spare
    this.#spare = undefined

    for (const stop of this.#stopWatching.splice(0)) {
      stop()
    }

    return spare?.signalingState === 'closed' ? undefined : spare
  }
}

/** The browser runs the asynchronous calls on a connection in their order, so we need no queue. */
function openPath(
  connection: RTCPeerConnection,
  host: DirectPathHost,
  offer: string | undefined,
): DirectPath {
  const fail = (error: unknown) => {
    host.onFailure(error)
    host.report('unsupported')
  }

  const channels = new Map<string, RTCDataChannel>()
  for (const [name, options] of Object.entries(DATA_CHANNELS)) {
    const channel = connection.createDataChannel(name, options)
    channels.set(name, channel)

    channel.binaryType = 'arraybuffer'
    channel.onclose = () => host.report('lost')
    channel.onmessage = ({ data }) =>
      data instanceof ArrayBuffer && host.onMessage(new Uint8Array(data))

    channel.onopen = () => {
      if ([...channels.values()].every(({ readyState }) => readyState === 'open')) {
        host.report('opened')
        usesTurn(connection).then((isSo) => isSo && host.report('turn'), host.onFailure)
      }
    }
  }

  connection.onicecandidate = ({ candidate }) =>
    candidate?.candidate && host.sendCandidate(candidate.candidate)

  connection.onconnectionstatechange = () => {
    const state = connection.connectionState
    host.report(state === 'failed' || state === 'closed' ? 'lost' : 'unstable')
  }

  async function describe(): Promise<void> {
    const [iceServers] = await Promise.all([
      host.getIceServers(),
      offer && connection.setRemoteDescription({ type: 'offer', sdp: offer }),
    ])

    connection.setConfiguration({ ...connection.getConfiguration(), iceServers })
    await connection.setLocalDescription()
    host.sendDescription(connection.localDescription?.sdp as string)
  }

  describe().catch(fail)

  return {
    acceptAnswer: (sdp) => connection.setRemoteDescription({ type: 'answer', sdp }).catch(fail),

    // If the browser rejects one candidate, the others may still work.
    addCandidate: (candidate) =>
      connection.addIceCandidate({ candidate, sdpMLineIndex: 0 }).catch(host.onFailure),

    // The link's windows keep the reliable channels within what a browser buffers.
    send(name: CarrierChannel, frame: Uint8Array<ArrayBuffer>) {
      const channel = channels.get(name) as RTCDataChannel
      const isLate = name === 'datagram' && channel.bufferedAmount > DATAGRAM_BACKLOG_BYTES_MAX

      try {
        if (channel.readyState === 'open' && !isLate) {
          channel.send(frame)
        }
      } catch (error) {
        host.onFailure(error)
      }
    },

    close: () => connection.close(),
  }
}

/** Resolves to true if the candidates in use go through a TURN server at either end. */
async function usesTurn(connection: RTCPeerConnection): Promise<boolean> {
  const report: unknown = await connection.getStats()
  const stats = report as ReadonlyMap<unknown, Readonly<Record<string, unknown>>>
  const entries = [...stats.values()]

  // Most browsers name the selected pair in the transport's entry, but Firefox marks the pair.
  const selectedId = entries.find((entry) => entry.selectedCandidatePairId)?.selectedCandidatePairId
  const pair = stats.get(selectedId) ?? entries.find((entry) => entry.selected)

  const candidateIds = [pair?.localCandidateId, pair?.remoteCandidateId]
  return candidateIds.some((id) => stats.get(id)?.candidateType === 'relay')
}
