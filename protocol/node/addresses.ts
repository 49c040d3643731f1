// Parses and formats the addresses of Node peers, and the SDP attribute that carries them in an
// offer or answer. Browsers ignore that attribute.

import { isPeerId, type PeerId } from '../core/identity/peer-id.ts'
import { ADDRESSES_MAX } from './limits.ts'
import type { Abilities } from './transports.ts'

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
  const [, id, ipv6, name, digits] = (typeof text === 'string' && ADDRESS.exec(text)) || []
  const [host, port] = [ipv6 ?? name, Number(digits)]
  if (host === undefined || port < 1 || port > 65_535) {
    return undefined
  }

  if (id === undefined) {
    return { host, port }
  }

  return isPeerId(id) ? { host, port, id } : undefined
}

export function addressText({ host, port, id }: Address): string {
  return `${id === undefined ? '' : `${id}@`}${host.includes(':') ? `[${host}]` : host}:${port}`
}

export function tcpLine({ token, punch, addresses }: TcpDescription): string {
  return `a=waypost-tcp:${[token, punch ? addressText(punch) : '-', ...addresses.map(addressText)].join(' ')}\r\n`
}

export function tcpDescriptionIn(sdp: string): TcpDescription | undefined {
  const [, token, rest = ''] = TCP_LINE.exec(sdp) ?? []
  const [punch, ...addresses] = rest.split(' ', 1 + ADDRESSES_MAX).map(parseAddress)

  if (token === undefined) {
    return undefined
  }

  return { token, punch, addresses: addresses.filter((address) => address !== undefined) }
}

export function abilitiesIn(sdp: string): Abilities {
  return { tcp: TCP_LINE.test(sdp), webrtc: /^m=/m.test(sdp) }
}
