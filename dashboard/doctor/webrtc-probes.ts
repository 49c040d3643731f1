// How the doctor tests UDP and TURN in a browser, which can reach them only through WebRTC.

import type { ObservedNat, TurnResult, UdpProbes } from '../../client/core/doctor/examination.ts'
import { gather } from '../../client/core/webrtc/ice-probes.ts'
import type { IceServer } from '../../protocol/core/edge/bootstrap.ts'
import { inferNatType } from '../../protocol/core/webrtc/paths/nat.ts'

const ECHO_TIMEOUT_MS = 10_000

/** Returns undefined if this browser has no working WebRTC. */
export function webrtcProbes(): UdpProbes | undefined {
  try {
    new RTCPeerConnection().close()
    return { observeNat, testTurn }
  } catch {
    return undefined
  }
}

async function observeNat(servers: readonly IceServer[]): Promise<ObservedNat> {
  const gathered = await gather(servers)

  // A server-reflexive candidate is our address as a STUN server saw it.
  const reflexive = gathered.candidates.find(({ type }) => type === 'srflx')
  return { type: inferNatType(gathered), publicAddress: reflexive?.address }
}

/** Connects this page to itself through TURN, and measures the time until a message is echoed. */
async function testTurn(servers: readonly IceServer[]): Promise<TurnResult> {
  const config: RTCConfiguration = {
    iceServers: servers as RTCIceServer[],
    iceTransportPolicy: 'relay',
  }
  const startedAtMs = performance.now()
  const connections: RTCPeerConnection[] = []

  try {
    const caller = new RTCPeerConnection(config)
    const callee = new RTCPeerConnection(config)
    connections.push(caller, callee)

    const echoed = sendEcho(caller, callee)
    await negotiate(caller, callee)

    if (await echoed) {
      return { kind: 'works', echoMs: performance.now() - startedAtMs }
    }

    return { kind: 'failed' }
  } catch (error) {
    return { kind: 'failed', reason: (error as Error).message }
  } finally {
    for (const connection of connections) {
      connection.close()
    }
  }
}

/** Sends a message once the two are connected. Resolves to true if it comes back in time. */
function sendEcho(caller: RTCPeerConnection, callee: RTCPeerConnection): Promise<boolean> {
  callee.ondatachannel = ({ channel }) => {
    channel.onmessage = ({ data }) => channel.send(data as string)
  }

  const outgoing = caller.createDataChannel('doctor')
  outgoing.onopen = () => outgoing.send('hello')

  return new Promise((resolve) => {
    setTimeout(resolve, ECHO_TIMEOUT_MS, false)
    outgoing.onmessage = () => resolve(true)
  })
}

async function negotiate(caller: RTCPeerConnection, callee: RTCPeerConnection): Promise<void> {
  forwardCandidates(caller, callee)
  forwardCandidates(callee, caller)

  const offer = await caller.createOffer()
  await caller.setLocalDescription(offer)
  await callee.setRemoteDescription(offer)

  const answer = await callee.createAnswer()
  await callee.setLocalDescription(answer)
  await caller.setRemoteDescription(answer)
}

/**
 * Forwards ICE candidates from one connection to the other. They are queued until the receiver has
 * a remote description.
 */
function forwardCandidates(from: RTCPeerConnection, to: RTCPeerConnection): void {
  const queued: RTCIceCandidate[] = []

  // Another candidate may work if one is rejected. If none does, the missing echo fails the test.
  const add = (candidate: RTCIceCandidate) => to.addIceCandidate(candidate).catch(() => {})

  from.onicecandidate = ({ candidate }) => {
    if (candidate === null) {
      return
    }

    if (to.remoteDescription === null) {
      queued.push(candidate)
    } else {
      add(candidate)
    }
  }

  to.addEventListener('signalingstatechange', () => {
    if (to.remoteDescription !== null) {
      for (const candidate of queued.splice(0)) {
        add(candidate)
      }
    }
  })
}
