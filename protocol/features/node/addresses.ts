// The addresses and transports of Node peers, and the SDP attribute that carries them in an offer
// or answer. Browsers ignore that attribute.

import { isPeerId, type PeerId } from '../../core/identity/peer-id.ts'
import { ADDRESSES_MAX } from './limits.ts'

export interface Address {
  readonly host: string
  readonly port: number
  /** If set, only this peer is accepted at the address. */
  readonly id?: PeerId
}

export interface TcpDescription {
  /**
   * 32 random bytes in hexadecimal. The token shows that a socket belongs to this connection
   * attempt.
   */
  readonly token: string
  /**
   * The public address from which the peer dials during a TCP simultaneous open (hole punching).
   */
  readonly punch: Address | undefined
  /** Where the peer may be listening. */
  readonly addresses: readonly Address[]
}

const ADDRESS = /^(?:(\w+)@)?(?:\[([\da-f:.]{2,45})\]|([\w.-]{1,253})):(\d{1,5})$/i
const TCP_LINE = /^a=waypost-tcp:([\da-f]{64}) (.*)$/m

/** Parses `host:port` or `id@host:port`. Returns undefined for any other input. */
export function parseAddress(text: unknown): Address | undefined {
  if (typeof text !== 'string') {
    return undefined
  }

  const [, id, ipv6, name, digits] = ADDRESS.exec(text) ?? []
  const host = ipv6 ?? name
  const port = Number(digits)
  if (host === undefined || port < 1 || port > 65_535) {
    return undefined
  }

  if (id === undefined) {
    return { host, port }
  }

  return isPeerId(id) ? { host, port, id } : undefined
}

export function addressText({ host, port, id }: Address): string {
  const hostAndPort = host.includes(':') ? `[${host}]:${port}` : `${host}:${port}`
  return id === undefined ? hostAndPort : `${id}@${hostAndPort}`
}

/** Returns the SDP attribute. A dash stands for a missing `punch` address. */
export function tcpLine({ token, punch, addresses }: TcpDescription): string {
  const fields = [token, punch ? addressText(punch) : '-', ...addresses.map(addressText)]
  return `a=waypost-tcp:${fields.join(' ')}\r\n`
}

/** Returns undefined if the SDP has no such line. Invalid addresses are left out. */
export function parseTcpDescription(sdp: string): TcpDescription | undefined {
  const [, token, rest = ''] = TCP_LINE.exec(sdp) ?? []
  if (token === undefined) {
    return undefined
  }

  const [punch, ...addresses] = rest.split(' ', 1 + ADDRESSES_MAX).map(parseAddress)
  return { token, punch, addresses: addresses.filter((address) => address !== undefined) }
}

/** Returns the transports that an offer or answer describes. A media section means WebRTC. */
export function parseAbilities(sdp: string): Abilities {
  return { tcp: TCP_LINE.test(sdp), webrtc: /^m=/m.test(sdp) }
}

// ---- transports ---------------------------------------------------------------------------------

/**
 * With `tcp`, one peer dials the other's address. With `tcp-punched`, both dial at the same time to
 * get through their NATs.
 */
export type Transport = 'tcp' | 'tcp-punched' | 'webrtc' | 'relay'

/**
 * A link starts on the relay and moves to the first transport that connects. All transports are
 * encrypted in the same way, so falling back never weakens security. QUIC should be tried before
 * TCP once Node ships it.
 */
const TRANSPORTS = {
  'browser-browser': ['webrtc', 'relay'],
  'browser-node': ['webrtc', 'relay'],
  // Direct TCP and hole-punched TCP are tried in parallel.
  'node-node': ['tcp', 'tcp-punched', 'webrtc', 'relay'],
} as const satisfies Record<string, readonly Transport[]>

/** The transports that a peer supports. A Node peer with TCP disabled is treated like a browser. */
export interface Abilities {
  readonly tcp: boolean
  readonly webrtc: boolean
}

/** Returns the transports that both peers support, in the order in which they are tried. */
export function transportsBetween(one: Abilities, other: Abilities): readonly Transport[] {
  const transports = TRANSPORTS[pairKind(one, other)]
  const bothHaveWebRtc = one.webrtc && other.webrtc

  return transports.filter((transport) => transport !== 'webrtc' || bothHaveWebRtc)
}

function pairKind(one: Abilities, other: Abilities): keyof typeof TRANSPORTS {
  if (one.tcp && other.tcp) {
    return 'node-node'
  }

  return one.tcp || other.tcp ? 'browser-node' : 'browser-browser'
}
