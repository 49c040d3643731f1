// Tests a TURN server with a connection from this page to itself.

import type { IceServer } from '../../protocol/core/edge/bootstrap.ts'

const LOOPBACK_MS = 10_000

/** Measures a TURN-only connection within this page. Resolves to undefined if it fails. */
export async function loopback(servers: readonly IceServer[]): Promise<number | undefined> {
  const config: RTCConfiguration = {
    iceServers: servers as RTCIceServer[],
    iceTransportPolicy: 'relay',
  }
  const startedAtMs = performance.now()
  const ends: RTCPeerConnection[] = []
  try {
    const a = new RTCPeerConnection(config)
    const b = new RTCPeerConnection(config)
    ends.push(a, b)
    forwardCandidates(a, b)
    forwardCandidates(b, a)
    const channel = a.createDataChannel('doctor')
    const echoed = new Promise<boolean>((resolve) => {
      setTimeout(resolve, LOOPBACK_MS, false)
      channel.onopen = () => channel.send('hello')
      channel.onmessage = () => resolve(true)
      b.ondatachannel = ({ channel: other }) => {
        other.onmessage = ({ data }) => other.send(data as string)
      }
    })
    await a.setLocalDescription(await a.createOffer())
    if (a.localDescription !== null) await b.setRemoteDescription(a.localDescription)
    await b.setLocalDescription(await b.createAnswer())
    if (b.localDescription !== null) await a.setRemoteDescription(b.localDescription)
    return (await echoed) ? performance.now() - startedAtMs : undefined
  } catch {
    return undefined
  } finally {
    for (const end of ends) end.close()
  }
}

/** Queues candidates in order until the receiver has a remote description. */
function forwardCandidates(from: RTCPeerConnection, to: RTCPeerConnection): void {
  const early: RTCIceCandidate[] = []
  const give = (candidate: RTCIceCandidate) => void to.addIceCandidate(candidate).catch(() => {})
  from.onicecandidate = ({ candidate }) => {
    if (candidate === null) return
    if (to.remoteDescription === null) early.push(candidate)
    else give(candidate)
  }
  to.addEventListener('signalingstatechange', () => {
    if (to.remoteDescription !== null) for (const candidate of early.splice(0)) give(candidate)
  })
}
