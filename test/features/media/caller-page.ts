// One participant of a call, running in a page during the long runs. Received media is measured
// with the browser's own statistics.

import type { RoomCall } from '../../../client/calls.ts'
import type { CallStatus } from '../../../client/features/media/call.ts'
import type { ClientOptions, ReadyRoom, ReadyWaypost } from '../../../client/index.ts'

const connections: RTCPeerConnection[] = []
const messages: string[] = []
const blockages: string[] = []
let waypost: ReadyWaypost
let room: ReadyRoom
let call: RoomCall
let candidateDelayMs = 0

globalThis.RTCPeerConnection = class extends RTCPeerConnection {
  constructor(configuration?: RTCConfiguration) {
    super(configuration)
    connections.push(this)
  }

  /**
   * A description can contain the first candidates. They are also signalled separately, so removing
   * them here only makes them late.
   */
  override async setRemoteDescription({
    type,
    sdp = '',
  }: RTCSessionDescriptionInit): Promise<void> {
    if (candidateDelayMs === 0) {
      return super.setRemoteDescription({ type, sdp })
    }

    await new Promise((resolve) => setTimeout(resolve, candidateDelayMs / 4))
    return super.setRemoteDescription({
      type,
      sdp: sdp.replace(/^a=(candidate:|end-of-candidates).*\r\n/gm, ''),
    })
  }

  override async addIceCandidate(candidate?: RTCIceCandidateInit | null): Promise<void> {
    if (candidateDelayMs === 0) {
      return super.addIceCandidate(candidate)
    }

    // By then, the candidate may belong to an earlier restart or to a closed connection.
    setTimeout(() => super.addIceCandidate(candidate).catch(() => {}), candidateDelayMs)
  }
}

const open = () => connections.filter(({ signalingState }) => signalingState !== 'closed')
const withMedia = () => open().filter((connection) => connection.getReceivers().length > 0)

async function readStats(connection: RTCPeerConnection) {
  const all = [...(await connection.getStats()).values()]
  const inbound = (kind: string) =>
    all.find((entry) => entry.type === 'inbound-rtp' && entry.kind === kind)
  const [video, audio] = [inbound('video'), inbound('audio')]

  return {
    atMs: performance.now(),
    videoFrames: Number(video?.framesDecoded ?? 0),
    width: Number(video?.frameWidth ?? 0),
    bytes: Number(video?.bytesReceived ?? 0),
    audioPackets: Number(audio?.packetsReceived ?? 0),
    audioEnergy: Number(audio?.totalAudioEnergy ?? 0),
  }
}

export const actions = {
  async join(edge: string, name: string, options: Omit<ClientOptions, 'edge'> = {}) {
    waypost = await sdk.createClient({ edge, ...options }).ready
    room = await waypost.room(name).ready
    room.channel('chat').on('message', (text, { via }) => void messages.push(`${text} by ${via}`))

    call = sdk.openCall(room)
    call.on('blocked', async (_, { reason, cleared }) => {
      blockages.push(reason)
      await cleared
      blockages.pop()
    })

    call.on('stream', async (stream, { ended }) => {
      const video = document.createElement('video')
      document.body.append(Object.assign(video, { srcObject: stream, autoplay: true, width: 80 }))
      await ended
      video.remove()
    })
  },
  async share(video: boolean | MediaTrackConstraints = true) {
    call.share(await navigator.mediaDevices.getUserMedia({ audio: true, video }))
  },
  restartIce: () => withMedia()[0]?.restartIce(),
  /**
   * Makes the peer's ICE candidates arrive after its session descriptions, and those after its
   * connectivity checks.
   */
  delayCandidates(delayMs: number) {
    candidateDelayMs = delayMs
  },
  reportNetworkChange: () => window.dispatchEvent(new Event('online')),
  /** Returns the remote ICE username fragment of the first call. An ICE restart changes it. */
  iceUser: () => withMedia()[0]?.currentRemoteDescription?.sdp.match(/a=ice-ufrag:\S+/)?.[0],
  leave: () => waypost.close(),
  send: (text: string) => room.channel('chat').send(text),
  takeMessages: () => messages.splice(0),
  /** Returns the reasons of the `blocked` events that have not been cleared. */
  blockages: () => blockages,
  vias: () => room.peers.map(({ via }) => via),
  calls: () => (waypost.status().report as { media?: CallStatus[] }).media ?? [],
  /** Returns the totals of received audio and video for each call. */
  received: () => Promise.all(withMedia().map(readStats)),
  /**
   * Returns, for each connection, the algorithm of each fingerprint line in the local session
   * description.
   */
  fingerprints: () =>
    open().map(({ localDescription }) => localDescription?.sdp.match(/(?<=a=fingerprint:)\S+/g)),
}
