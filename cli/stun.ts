// Asks STUN servers under which address they see this machine (RFC 8489), and tells the kind of NAT from their answers.

import { randomBytes } from 'node:crypto'
import { createSocket } from 'node:dgram'
import { lookup } from 'node:dns/promises'
import { networkInterfaces } from 'node:os'

const BINDING_REQUEST = 0x0001
const BINDING_RESPONSE = 0x0101
const MAGIC_COOKIE = 0x2112a442
const HEADER_BYTES = 20
const XOR_MAPPED_ADDRESS = 0x0020

/** A request is repeated this often, because UDP may lose it. */
const REPEAT_MS = 500
const TIMEOUT_MS = 3_000

/** `unknown`: only one server answered, which cannot tell the kind. */
export type Nat = 'none' | 'cone' | 'symmetric' | 'unknown' | 'udp-blocked'

export interface Server {
  readonly host: string
  readonly port: number
}

/** Returns the addresses of a `stun:` or `turn:` URL. A name may have several, and each counts as a server. */
export async function stunServers(url: string): Promise<Server[]> {
  const [, host = '', port = '3478'] = /^(?:stun|turn)s?:(\[[^\]]+\]|[^:?]+)(?::(\d+))?/.exec(url) ?? []
  const found = await lookup(host, { all: true, family: 4 }).catch(() => [])
  return found.map(({ address }) => ({ host: address, port: Number(port) }))
}

/** Asks all servers from one port. A symmetric NAT shows each of them another one. */
export async function natKind(servers: readonly Server[], timeoutMs = TIMEOUT_MS): Promise<Nat> {
  const seen = await publicAddresses(servers, timeoutMs)
  const [first] = seen
  if (first === undefined) return 'udp-blocked'
  if (new Set(seen).size > 1) return 'symmetric'
  const own = Object.values(networkInterfaces()).flatMap((addresses) => addresses ?? [])
  if (own.some(({ address }) => first.startsWith(`${address}:`))) return 'none'
  return seen.length > 1 ? 'cone' : 'unknown'
}

/** Returns `address:port` as each server sees it, of those that answer in time. */
function publicAddresses(servers: readonly Server[], timeoutMs: number): Promise<string[]> {
  const requests = new Map(servers.map((server) => [randomBytes(12).toString('hex'), server]))
  const seen: string[] = []
  const socket = createSocket('udp4')
  return new Promise((resolve) => {
    const end = () => {
      clearInterval(repeat)
      clearTimeout(timeout)
      socket.close()
      resolve(seen)
    }
    const ask = () => {
      for (const [id, { host, port }] of requests)
        socket.send(stunMessage(BINDING_REQUEST, id), port, host, () => {})
    }
    const repeat = setInterval(ask, REPEAT_MS)
    const timeout = setTimeout(end, timeoutMs)
    socket.on('error', () => {}) // An unreachable server is one that does not answer.
    socket.on('message', (message) => {
      const address = mappedAddress(message)
      if (address === undefined || !requests.delete(message.toString('hex', 8, HEADER_BYTES))) return
      seen.push(address)
      if (requests.size === 0) end()
    })
    ask()
  })
}

/** Returns a message of this type without attributes. `id` is its transaction, as 24 hexadecimal digits. */
export function stunMessage(type: number, id: string): Buffer {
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

/** Returns undefined if the message is no answer with an IPv4 address. */
function mappedAddress(message: Buffer): string | undefined {
  if (message.length < HEADER_BYTES || message.readUInt16BE(0) !== BINDING_RESPONSE) return undefined
  const value = stunAttributes(message).get(XOR_MAPPED_ADDRESS)
  if (value?.length !== 8) return undefined
  const address = (value.readUInt32BE(4) ^ MAGIC_COOKIE) >>> 0
  const port = value.readUInt16BE(2) ^ (MAGIC_COOKIE >>> 16)
  return `${[24, 16, 8, 0].map((shift) => (address >>> shift) & 255).join('.')}:${port}`
}
