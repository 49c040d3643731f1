// Minimal STUN and TURN clients for `waypost doctor`. The STUN client (RFC 8489) infers the type of NAT from the public addresses that
// servers see. The TURN client (RFC 8656) tests credentials by requesting a relayed address, as a browser would.

import { createHash, createHmac, randomBytes } from 'node:crypto'
import { createSocket, type Socket } from 'node:dgram'
import { lookup } from 'node:dns/promises'
import { networkInterfaces } from 'node:os'

const ALLOCATE = 0x0003
const ALLOCATED = 0x0103
const USERNAME = 0x0006
const MESSAGE_INTEGRITY = 0x0008
const ERROR_CODE = 0x0009
const REALM = 0x0014
const NONCE = 0x0015
const REQUESTED_TRANSPORT = 0x0019
const UDP = Buffer.of(17, 0, 0, 0)

const REPEAT_MS = 500
const TIMEOUT_MS = 3_000

export interface Credentials {
  readonly username: string
  readonly credential: string
}

/** Returns `refused` if the server rejects the credentials. A successful allocation is left to expire by itself. */
export async function tryTurn(
  server: Server,
  credentials: Credentials,
): Promise<'works' | 'refused' | 'silent'> {
  // Both requests use one socket, because the server's nonce is valid only for the client port that received it.
  return withSocket((socket) => allocate(socket, server, credentials))
}

function withSocket<Result>(use: (socket: Socket) => Promise<Result>): Promise<Result> {
  // A socket error, such as an unreachable port, has the same effect as a server that does not respond.
  const socket = createSocket('udp4')
    .on('error', () => {})
    .setMaxListeners(0)
  return use(socket).finally(() => socket.close())
}

async function allocate(socket: Socket, server: Server, { username, credential }: Credentials) {
  // The server always rejects the first request, and tells us the realm and nonce to sign with.
  const challenge = await exchange(socket, server, allocateRequest([[REQUESTED_TRANSPORT, UDP]]))
  if (challenge === undefined) return 'silent'
  const { [REALM]: realm, [NONCE]: nonce } = Object.fromEntries(stunAttributes(challenge))
  if (realm === undefined || nonce === undefined) return 'refused'
  const key = createHash('md5').update(`${username}:${realm}:${credential}`).digest()
  const attributes: [number, Buffer][] = [
    [REQUESTED_TRANSPORT, UDP],
    [USERNAME, Buffer.from(username)],
    [REALM, realm],
    [NONCE, nonce],
  ]
  const answer = await exchange(socket, server, allocateRequest(attributes, key))
  if (answer === undefined) return 'silent'
  return answer.readUInt16BE(0) === ALLOCATED && !stunAttributes(answer).has(ERROR_CODE) ? 'works' : 'refused'
}

/** Repeats a request until the server responds. Resolves to undefined on timeout. */
function exchange(
  socket: Socket,
  { host, port }: Server,
  message: Buffer,
  timeoutMs = TIMEOUT_MS,
): Promise<Buffer | undefined> {
  const idOf = (each: Buffer) => each.subarray(8, HEADER_BYTES)
  return new Promise((resolve) => {
    const end = (answer?: Buffer) => {
      clearInterval(repeat)
      clearTimeout(timeout)
      resolve(answer)
    }
    const send = () => socket.send(message, port, host, () => {})
    const repeat = setInterval(send, REPEAT_MS)
    const timeout = setTimeout(end, timeoutMs)
    socket.on('message', (answer) => {
      if (idOf(answer).equals(idOf(message))) end(answer)
    })
    send()
  })
}

function allocateRequest(attributes: readonly [number, Buffer][], key?: Buffer): Buffer {
  const encoded = attributes.map(([type, value]) => encodeAttribute(type, value))
  const message = Buffer.concat([stunMessage(ALLOCATE), ...encoded])
  if (key === undefined) return withLength(message, 0)
  // The signature covers the length field, so that field must already count the 24 bytes of the signature attribute.
  const signature = createHmac('sha1', key).update(withLength(message, 24)).digest()
  return Buffer.concat([message, encodeAttribute(MESSAGE_INTEGRITY, signature)])
}

function withLength(message: Buffer, more: number): Buffer {
  message.writeUInt16BE(message.length - 20 + more, 2)
  return message
}

function encodeAttribute(type: number, value: Buffer): Buffer {
  const encoded = Buffer.alloc(4 + Math.ceil(value.length / 4) * 4)
  encoded.writeUInt16BE(type, 0)
  encoded.writeUInt16BE(value.length, 2)
  value.copy(encoded, 4)
  return encoded
}

const BINDING_REQUEST = 0x0001
const BINDING_RESPONSE = 0x0101
const MAGIC_COOKIE = 0x2112a442
const HEADER_BYTES = 20
const XOR_MAPPED_ADDRESS = 0x0020

/** `unknown` means that only one server responded, which is not enough to tell the type of NAT. */
export type Nat = 'none' | 'cone' | 'symmetric' | 'unknown' | 'udp-blocked'

export interface Server {
  readonly host: string
  readonly port: number
}

/** Returns the addresses of a `stun:` or `turn:` URL. A host name may resolve to several addresses, and each counts as a server. */
export async function stunServers(url: string): Promise<Server[]> {
  const [, host = '', port = '3478'] = /^(?:stun|turn)s?:(\[[^\]]+\]|[^:?]+)(?::(\d+))?/.exec(url) ?? []
  const found = await lookup(host, { all: true, family: 4 }).catch(() => [])
  return found.map(({ address }) => ({ host: address, port: Number(port) }))
}

/** Queries all servers from the same local port. Behind a symmetric NAT, each server sees a different public port. */
export async function natKind(servers: readonly Server[], timeoutMs = TIMEOUT_MS): Promise<Nat> {
  const seen = await publicAddresses(servers, timeoutMs)
  const [first] = seen
  if (first === undefined) return 'udp-blocked'
  if (new Set(seen).size > 1) return 'symmetric'
  const own = Object.values(networkInterfaces()).flatMap((addresses) => addresses ?? [])
  if (own.some(({ address }) => first.startsWith(`${address}:`))) return 'none'
  return seen.length > 1 ? 'cone' : 'unknown'
}

/** Returns our public `address:port` as seen by each server that responds in time. */
async function publicAddresses(servers: readonly Server[], timeoutMs: number): Promise<string[]> {
  const responses = await withSocket((socket) =>
    Promise.all(servers.map((server) => exchange(socket, server, stunMessage(BINDING_REQUEST), timeoutMs))),
  )
  return responses.flatMap((response) => (response && mappedAddress(response)) ?? [])
}

/** Builds a STUN message without attributes. `id` is the transaction id, as 24 hexadecimal digits. */
export function stunMessage(type: number, id = randomBytes(12).toString('hex')): Buffer {
  const message = Buffer.alloc(HEADER_BYTES)
  message.writeUInt16BE(type, 0)
  message.writeUInt32BE(MAGIC_COOKIE, 4)
  message.write(id, 8, 'hex')
  return message
}

export function stunAttributes(message: Buffer): ReadonlyMap<number, Buffer> {
  const attributes = new Map<number, Buffer>()
  for (let at = HEADER_BYTES; at + 4 <= message.length; ) {
    const length = message.readUInt16BE(at + 2)
    attributes.set(message.readUInt16BE(at), message.subarray(at + 4, at + 4 + length))
    at += 4 + Math.ceil(length / 4) * 4
  }
  return attributes
}

/** Returns undefined unless the message is a binding response with an IPv4 address. */
function mappedAddress(message: Buffer): string | undefined {
  if (message.length < HEADER_BYTES || message.readUInt16BE(0) !== BINDING_RESPONSE) return undefined
  const value = stunAttributes(message).get(XOR_MAPPED_ADDRESS)
  if (value?.length !== 8) return undefined
  const address = (value.readUInt32BE(4) ^ MAGIC_COOKIE) >>> 0
  const port = value.readUInt16BE(2) ^ (MAGIC_COOKIE >>> 16)
  return `${[24, 16, 8, 0].map((shift) => (address >>> shift) & 255).join('.')}:${port}`
}
