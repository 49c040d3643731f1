// A minimal TURN client (RFC 8656) for `waypost doctor`. It tests credentials by requesting a
// relayed address, as a browser would.

import { createHash, createHmac } from 'node:crypto'
import {
  exchange,
  stunAttributes,
  stunMessage,
  type UdpAddress,
  type UdpSocket,
  withSocket,
} from '../client/core/webrtc/node-stun.ts'

const ALLOCATE = 0x0003
const ALLOCATED = 0x0103
const USERNAME = 0x0006
const MESSAGE_INTEGRITY = 0x0008
const ERROR_CODE = 0x0009
const REALM = 0x0014
const NONCE = 0x0015
const REQUESTED_TRANSPORT = 0x0019
const UDP = Buffer.of(17, 0, 0, 0)

export interface Credentials {
  readonly username: string
  readonly credential: string
}

/**
 * Returns `refused` if the server rejects the credentials. A successful allocation is left to
 * expire by itself.
 */
export async function tryTurn(
  server: UdpAddress,
  credentials: Credentials,
): Promise<'works' | 'refused' | 'silent'> {
  // Both requests use one socket, because the server's nonce is valid only for the client port that
  // received it.
  return withSocket((socket) => allocate(socket, server, credentials))
}

async function allocate(
  socket: UdpSocket,
  server: UdpAddress,
  { username, credential }: Credentials,
) {
  // The server always rejects the first request, and tells us the realm and nonce to sign with.
  const challenge = await exchange(socket, server, allocateRequest([[REQUESTED_TRANSPORT, UDP]]))
  if (challenge === undefined) {
    return 'silent'
  }

  const { [REALM]: realm, [NONCE]: nonce } = Object.fromEntries(stunAttributes(challenge))
  if (realm === undefined || nonce === undefined) {
    return 'refused'
  }

  const key = createHash('md5')
    .update(`${username}:${Buffer.from(realm)}:${credential}`)
    .digest()
  const attributes: [number, Uint8Array][] = [
    [REQUESTED_TRANSPORT, UDP],
    [USERNAME, Buffer.from(username)],
    [REALM, realm],
    [NONCE, nonce],
  ]

  const answer = await exchange(socket, server, allocateRequest(attributes, key))
  if (answer === undefined) {
    return 'silent'
  }

  return Buffer.from(answer).readUInt16BE(0) === ALLOCATED &&
    !stunAttributes(answer).has(ERROR_CODE)
    ? 'works'
    : 'refused'
}

function allocateRequest(attributes: readonly [number, Uint8Array][], key?: Buffer): Buffer {
  const encoded = attributes.map(([type, value]) => encodeAttribute(type, value))
  const message = Buffer.concat([stunMessage(ALLOCATE), ...encoded])

  if (key === undefined) {
    return withLength(message, 0)
  }

  // The signature covers the length field, so that field must already count the 24 bytes of the
  // signature attribute.
  const signature = createHmac('sha1', key).update(withLength(message, 24)).digest()
  return Buffer.concat([message, encodeAttribute(MESSAGE_INTEGRITY, signature)])
}

function withLength(message: Buffer, more: number): Buffer {
  message.writeUInt16BE(message.length - 20 + more, 2)
  return message
}

function encodeAttribute(type: number, value: Uint8Array): Buffer {
  const encoded = Buffer.alloc(4 + Math.ceil(value.length / 4) * 4)
  encoded.writeUInt16BE(type, 0)
  encoded.writeUInt16BE(value.length, 2)
  encoded.set(value, 4)

  return encoded
}
