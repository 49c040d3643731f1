// A minimal STUN client (RFC 8489), with which Node peers and `waypost doctor` observe their NAT.
// node-datachannel cannot do that, because it asks only one of the STUN servers that it is given.
// The file is in the core because the command line must not depend on a feature. Browsers never run
// it, and it gets Node's modules at run time, so that bundlers do not look for them.

import { equalBytes } from '../../../protocol/core/base/formats/bytes.ts'
import { PROBE_TIMEOUT_MS } from '../../../protocol/core/webrtc/paths/limits.ts'
import { inferNatType, type NatType } from '../../../protocol/core/webrtc/paths/nat.ts'

export interface UdpAddress {
  readonly host: string
  readonly port: number
}

export interface UdpSocket {
  on(event: 'message' | 'error', listener: (message: Uint8Array) => void): UdpSocket
  setMaxListeners(count: number): UdpSocket
  send(message: Uint8Array, port: number, host: string, sent: () => void): void
  close(): void
}

/** The parts of Node's modules that this file uses. The client is compiled without Node's types. */
interface Modules {
  dgram: { createSocket(type: 'udp4'): UdpSocket }
  'dns/promises': { lookup(host: string, options: object): Promise<{ address: string }[]> }
  os: { networkInterfaces(): Record<string, { address: string }[]> }
}
declare const process: { getBuiltinModule<Name extends keyof Modules>(name: Name): Modules[Name] }

const BINDING_REQUEST = 0x0001
const BINDING_RESPONSE = 0x0101
const MAGIC_COOKIE = 0x2112a442
const HEADER_BYTES = 20
const TRANSACTION_ID_OFFSET = 8
const ATTRIBUTE_HEADER_BYTES = 4
const XOR_MAPPED_ADDRESS = 0x0020

/** The value of XOR-MAPPED-ADDRESS for IPv4: the family, the port and the address. */
const IPV4_VALUE_BYTES = 8

const RESEND_INTERVAL_MS = 500

export interface NatObservation {
  readonly nat: NatType
  /**
   * Our public address as seen by each server that responded, in the order in which the requests
   * left.
   */
  readonly mapped: readonly UdpAddress[]
  /** One error for each URL that could not be resolved, and whose server was not asked. */
  readonly lookupErrors: readonly unknown[]
}

/**
 * Queries the servers from one new local port. Behind a symmetric NAT, each of them sees a
 * different public port.
 */
export async function observeNat(
  urls: readonly string[],
  timeoutMs = PROBE_TIMEOUT_MS,
): Promise<NatObservation> {
  const lookups = await Promise.allSettled(urls.map(stunServers))
  const resolved = lookups.flatMap((lookup) => (lookup.status === 'fulfilled' ? lookup.value : []))
  const lookupErrors = lookups
    .filter((lookup) => lookup.status === 'rejected')
    .map(({ reason }) => reason)

  // Remove duplicates. Two names for one server would see the same public port, which would make a
  // symmetric NAT look like a cone NAT.
  const byAddress = new Map(resolved.map((server) => [`${server.host}:${server.port}`, server]))
  const servers = [...byAddress.values()]

  const responses = await withSocket((socket) =>
    Promise.all(
      servers.map((server) => exchange(socket, server, stunMessage(BINDING_REQUEST), timeoutMs)),
    ),
  )

  const mapped = responses.flatMap((response) => (response && mappedAddress(response)) ?? [])

  // If a server sees one of our own addresses, there is no NAT.
  const interfaces = Object.values(process.getBuiltinModule('os').networkInterfaces())
  const ownAddresses = interfaces.flat().map(({ address }) => address)
  if (mapped.some(({ host }) => ownAddresses.includes(host))) {
    return { nat: 'open', mapped, lookupErrors }
  }

  // Describe the result as ICE candidates, so that it is classified exactly as in a browser.
  const candidates = [
    ...ownAddresses.map((address) => ({ type: 'host', address, port: 0, foundation: '' })),
    ...mapped.map(({ host, port }) => ({ type: 'srflx', address: host, port, foundation: '' })),
  ]
  const errors = servers.length - mapped.length

  return {
    nat: inferNatType({ candidates, finished: true, errors, servers: servers.length }),
    mapped,
    lookupErrors,
  }
}

/**
 * Returns the addresses of a `stun:` or `turn:` URL. A host name may resolve to several addresses,
 * and each counts as a server. Rejects if the URL is malformed or cannot be resolved.
 */
export async function stunServers(url: string): Promise<UdpAddress[]> {
  const [, host, port = '3478'] = /^(?:stun|turn)s?:(\[[^\]]+\]|[^:?]+)(?::(\d+))?/.exec(url) ?? []
  if (host === undefined) {
    throw new TypeError(`${url} is not a STUN or TURN URL`)
  }

  const { lookup } = process.getBuiltinModule('dns/promises')
  const found = await lookup(host, { all: true, family: 4 })

  return found.map(({ address }) => ({ host: address, port: Number(port) }))
}

/** Runs `use` with a new UDP socket, and closes the socket afterwards. */
export function withSocket<Result>(use: (socket: UdpSocket) => Promise<Result>): Promise<Result> {
  // A socket error, such as an unreachable port, has the same effect as a server that does not
  // respond.
  const socket = process
    .getBuiltinModule('dgram')
    .createSocket('udp4')
    .on('error', () => {})
    .setMaxListeners(0)

  return use(socket).finally(() => socket.close())
}

/** Repeats a request until the server responds. Resolves to undefined on timeout. */
export function exchange(
  socket: UdpSocket,
  { host, port }: UdpAddress,
  message: Uint8Array,
  timeoutMs = PROBE_TIMEOUT_MS,
): Promise<Uint8Array | undefined> {
  const transactionId = (bytes: Uint8Array) => bytes.subarray(TRANSACTION_ID_OFFSET, HEADER_BYTES)

  return new Promise((resolve) => {
    const end = (answer?: Uint8Array) => {
      clearInterval(repeat)
      clearTimeout(timeout)
      resolve(answer)
    }

    const send = () => socket.send(message, port, host, () => {})
    const repeat = setInterval(send, RESEND_INTERVAL_MS)
    const timeout = setTimeout(end, timeoutMs)
    socket.on('message', (answer) => {
      if (equalBytes(transactionId(answer), transactionId(message))) {
        end(answer)
      }
    })

    send()
  })
}

const dataView = (bytes: Uint8Array) => new DataView(bytes.buffer, bytes.byteOffset, bytes.length)

/** Builds a STUN message with a random transaction id and no attributes. */
export function stunMessage(type: number): Uint8Array {
  const message = crypto.getRandomValues(new Uint8Array(HEADER_BYTES))
  dataView(message).setUint32(0, type << 16) // The lower half is the length of the attributes.
  dataView(message).setUint32(4, MAGIC_COOKIE)

  return message
}

export function stunAttributes(message: Uint8Array): ReadonlyMap<number, Uint8Array> {
  const attributes = new Map<number, Uint8Array>()
  const view = dataView(message)
  let offset = HEADER_BYTES

  while (offset + ATTRIBUTE_HEADER_BYTES <= message.length) {
    const type = view.getUint16(offset)
    const length = view.getUint16(offset + 2)
    const start = offset + ATTRIBUTE_HEADER_BYTES
    attributes.set(type, message.subarray(start, start + length))

    // Values are padded to a multiple of four bytes.
    offset = start + Math.ceil(length / 4) * 4
  }

  return attributes
}

/** Returns undefined unless the message is a binding response with an IPv4 address. */
export function mappedAddress(message: Uint8Array): UdpAddress | undefined {
  const value = stunAttributes(message).get(XOR_MAPPED_ADDRESS)
  if (value?.length !== IPV4_VALUE_BYTES || dataView(message).getUint16(0) !== BINDING_RESPONSE) {
    return undefined
  }

  // Both are masked with the cookie, so that a NAT does not rewrite them (RFC 8489, section 14.2).
  const address = dataView(value).getUint32(4) ^ MAGIC_COOKIE
  const port = dataView(value).getUint16(2) ^ (MAGIC_COOKIE >>> 16)
  const octets = [24, 16, 8, 0].map((shift) => (address >>> shift) & 0xff)

  return { host: octets.join('.'), port }
}
