// A minimal TURN client (RFC 8656) for `waypost doctor`. It tests credentials by requesting a
// relayed address, as a browser would.

import { createHash, createHmac } from 'node:crypto'
import type { TurnResult } from '../client/core/doctor/examination.ts'
import {
  exchange,
  stunAttributes,
  stunMessage,
  stunServers,
  type UdpAddress,
  type UdpSocket,
  withSocket,
} from '../client/core/webrtc/node-stun.ts'
import type { IceServer } from '../protocol/core/edge/bootstrap.ts'

// Types of messages.
const ALLOCATE_REQUEST = 0x0003
const ALLOCATE_SUCCESS = 0x0103

// Types of attributes.
const USERNAME = 0x0006
const MESSAGE_INTEGRITY = 0x0008
const ERROR_CODE = 0x0009
const REALM = 0x0014
const NONCE = 0x0015
const REQUESTED_TRANSPORT = 0x0019

/** The value of REQUESTED_TRANSPORT: the IP protocol number of UDP, and three reserved bytes. */
const UDP = Buffer.of(17, 0, 0, 0)

const HEADER_BYTES = 20
/** The size of the MESSAGE_INTEGRITY attribute. */
const SIGNATURE_BYTES = 24

const TURN_OVER_UDP = /^turn:(?!.*transport=tcp)/

/** Tests the first server that speaks UDP. A successful allocation is left to expire by itself. */
export async function testTurn(servers: readonly IceServer[]): Promise<TurnResult> {
  const candidates = servers.flatMap((server) =>
    [server.urls].flat().map((url) => ({ server, url })),
  )
  const chosen = candidates.find(({ url }) => TURN_OVER_UDP.test(url))
  if (chosen === undefined) {
    return { kind: 'untestable' }
  }

  let addresses: UdpAddress[]
  try {
    addresses = await stunServers(chosen.url)
  } catch (error) {
    return { kind: 'unresolved', reason: (error as Error).message }
  }

  const [address] = addresses
  if (address === undefined) {
    return { kind: 'unresolved', reason: 'its name has no address' }
  }

  // Both requests use one socket, because the server's nonce is valid only for the client port that
  // received it.
  return withSocket((socket) => allocate(socket, address, chosen.server))
}

async function allocate(
  socket: UdpSocket,
  address: UdpAddress,
  { username = '', credential = '' }: IceServer,
): Promise<TurnResult> {
  const transport = encodeAttribute(REQUESTED_TRANSPORT, UDP)

  // The server always rejects the first request, and tells us the realm and nonce to sign with.
  const challenge = await exchange(socket, address, allocateRequest([transport]))
  if (challenge === undefined) {
    return { kind: 'silent' }
  }

  const attributes = stunAttributes(challenge)
  const realm = attributes.get(REALM)
  const nonce = attributes.get(NONCE)
  if (realm === undefined || nonce === undefined) {
    return { kind: 'refused' }
  }

  const key = createHash('md5')
    .update(`${username}:${Buffer.from(realm)}:${credential}`)
    .digest()
  const request = allocateRequest([
    transport,
    encodeAttribute(USERNAME, Buffer.from(username)),
    encodeAttribute(REALM, realm),
    encodeAttribute(NONCE, nonce),
  ])

  const answer = await exchange(socket, address, sign(request, key))
  if (answer === undefined) {
    return { kind: 'silent' }
  }

  const isAllocated =
    Buffer.from(answer).readUInt16BE(0) === ALLOCATE_SUCCESS &&
    !stunAttributes(answer).has(ERROR_CODE)
  return { kind: isAllocated ? 'works' : 'refused' }
}

function allocateRequest(attributes: readonly Buffer[]): Buffer {
  const message = Buffer.concat([stunMessage(ALLOCATE_REQUEST), ...attributes])
  writeLength(message, message.length)
  return message
}

function sign(message: Buffer, key: Buffer): Buffer {
  // The signature covers the length field, so that field must already count the signature.
  writeLength(message, message.length + SIGNATURE_BYTES)

  const signature = createHmac('sha1', key).update(message).digest()
  return Buffer.concat([message, encodeAttribute(MESSAGE_INTEGRITY, signature)])
}

function writeLength(message: Buffer, totalBytes: number): void {
  message.writeUInt16BE(totalBytes - HEADER_BYTES, 2)
}

/** An attribute has a type, a length, and a value that is padded to a multiple of four bytes. */
function encodeAttribute(type: number, value: Uint8Array): Buffer {
  const encoded = Buffer.alloc(4 + Math.ceil(value.length / 4) * 4)
  encoded.writeUInt16BE(type, 0)
  encoded.writeUInt16BE(value.length, 2)
  encoded.set(value, 4)

  return encoded
}
