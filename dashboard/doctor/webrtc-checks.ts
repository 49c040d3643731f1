// The doctor's checks of direct connections: WebRTC support, UDP, the NAT type, and TURN.

import type { IceServer } from '../../protocol/core/edge/bootstrap.ts'
import type { Gathered, NatType } from '../../protocol/core/webrtc/paths/nat.ts'
import { requestJson } from '../edge/request.ts'
import { latency } from '../format.ts'
import { check, type Finding, shortAddress } from './finding.ts'

const RELAYED =
  'Messages that cannot be sent directly go through the edge’s relay, and are still encrypted.'

export const UDP_UNKNOWN = check('udp', 'UDP, NAT and TURN').warn(
  'Cannot be checked without the edge’s list of STUN and TURN servers.',
)

export function webrtcFinding(): Finding {
  const { ok, bad } = check('webrtc', 'WebRTC')
  try {
    new RTCPeerConnection().close()
    return ok('Supported.')
  } catch {
    return bad(
      'Unavailable, so no connection can be direct.',
      `A browser setting, extension or policy may have disabled it. ${RELAYED}`,
    )
  }
}

export function udpFinding(nat: NatType, { candidates, servers }: Gathered): Finding {
  const { ok, warn, bad } = check('udp', 'UDP')
  if (servers === 0) {
    return warn(
      'This edge has no STUN server, so direct connections only work within one local network.',
      'The operator of the edge can set ICE_SERVERS.',
    )
  }

  if (nat === 'udp-blocked') {
    return bad(
      `No STUN server responded, so this network probably blocks UDP. ${RELAYED}`,
      'A firewall or VPN may be the cause. Try another network, or add a TURN server on port 443.',
    )
  }

  const address = candidates.find(({ type }) => type === 'srflx')?.address
  return ok(
    `A STUN server responded, so UDP works.${address ? ` Your public address is ${shortAddress(address)}.` : ''}`,
  )
}

export function natFinding(nat: NatType, { servers }: Gathered): Finding {
  const { ok, warn } = check('nat', 'NAT')
  switch (servers === 0 ? 'udp-blocked' : nat) {
    case 'open':
      return ok('None. This device has a public address.')
    case 'cone':
      return ok(
        'Endpoint-independent: the NAT uses the same port for all servers, so peers can reach this browser.',
      )
    case 'symmetric':
      return warn(
        'The NAT is symmetric: it uses a different port for each server. Peers behind a strict NAT cannot connect directly.',
        'They can connect through TURN. Without it, their messages go through the relay.',
      )
    case 'unknown':
      return ok(
        'There is a NAT, but detecting its type takes two STUN servers. Most types allow direct connections.',
      )
    case 'udp-blocked':
      return warn('Cannot be checked without a response from a STUN server.')
  }
}

/** Checks that the edge issues TURN credentials, and that the TURN server relays data. */
export async function turnFinding(
  network: string,
  hasTurn: boolean,
  pass: string | undefined,
  nat: NatType | undefined,
): Promise<Finding> {
  const { ok, warn, bad } = check('turn', 'TURN')
  if (!hasTurn && (nat === 'symmetric' || nat === 'udp-blocked')) {
    return warn(
      `This edge has no TURN server, but this network needs one for WebRTC. ${RELAYED}`,
      'The operator of the edge can add one. See docs/operations.md.',
    )
  }

  if (!hasTurn) {
    return ok(`This edge has no TURN server. ${RELAYED}`)
  }

  if (pass === undefined) {
    return warn('Cannot be checked without access to the edge.')
  }

  const result = await requestJson<{ iceServers: IceServer[] }>('v1/turn', { network, token: pass })
  if ('failure' in result) {
    return bad(
      `Could not get credentials. ${result.failure.message} ${RELAYED}`,
      'The operator of the edge should check its TURN settings.',
    )
  }

  const ms = await loopback(result.value.iceServers)
  if (ms !== undefined) {
    return ok(`Works. A message through it took ${latency(ms)}.`)
  }

  return bad(
    `The TURN server does not relay data. ${RELAYED}`,
    'Either this network blocks it, in which case TURN over TLS on port 443 would help, or the edge has the wrong TURN secret.',
  )
}

const LOOPBACK_MS = 10_000

/**
 * Connects this page to itself through TURN, and resolves to the time until a message is echoed, or
 * to undefined on failure.
 */
async function loopback(servers: readonly IceServer[]): Promise<number | undefined> {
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

    if (a.localDescription !== null) {
      await b.setRemoteDescription(a.localDescription)
    }

    await b.setLocalDescription(await b.createAnswer())

    if (b.localDescription !== null) {
      await a.setRemoteDescription(b.localDescription)
    }

    return (await echoed) ? performance.now() - startedAtMs : undefined
  } catch {
    return undefined
  } finally {
    for (const end of ends) {
      end.close()
    }
  }
}

/**
 * Forwards ICE candidates from one connection to the other. They are queued until the receiver has
 * a remote description.
 */
function forwardCandidates(from: RTCPeerConnection, to: RTCPeerConnection): void {
  const early: RTCIceCandidate[] = []
  const add = (candidate: RTCIceCandidate) => void to.addIceCandidate(candidate).catch(() => {})
  from.onicecandidate = ({ candidate }) => {
    if (candidate === null) {
      return
    }

    if (to.remoteDescription === null) {
      early.push(candidate)
    } else {
      add(candidate)
    }
  }

  to.addEventListener('signalingstatechange', () => {
    if (to.remoteDescription !== null) {
      for (const candidate of early.splice(0)) {
        add(candidate)
      }
    }
  })
}
