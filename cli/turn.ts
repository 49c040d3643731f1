// Tries TURN credentials: asks the server for a relayed address (RFC 8656), as a browser does.

import { createHash, createHmac, randomBytes } from 'node:crypto'
import { createSocket, type Socket } from 'node:dgram'
import { type Server, stunAttributes, stunMessage } from './stun.ts'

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

/** `refused`: the server does not accept the credentials. The address that it gave expires by itself. */
export async function tryTurn(
  server: Server,
  credentials: Credentials,
): Promise<'works' | 'refused' | 'silent'> {
  // A nonce is valid only for the port that it was given to.
  const socket = createSocket('udp4')
  socket.on('error', () => {}) // An unreachable server is a silent one.
  return allocate(socket, server, credentials).finally(() => socket.close())
}

async function allocate(socket: Socket, server: Server, { username, credential }: Credentials) {
  // The first answer is a refusal with the realm and the nonce to sign for.
  const challenge = await exchange(socket, server, [[REQUESTED_TRANSPORT, UDP]])
  if (challenge === undefined) return 'silent'
  const { [REALM]: realm, [NONCE]: nonce } = Object.fromEntries(stunAttributes(challenge))
  if (realm === undefined || nonce === undefined) return 'refused'
  const key = createHash('md5').update(`${username}:${realm}:${credential}`).digest()
  const answer = await exchange(
    socket,
    server,
    [
      [REQUESTED_TRANSPORT, UDP],
      [USERNAME, Buffer.from(username)],
      [REALM, realm],
      [NONCE, nonce],
    ],
    key,
  )
  if (answer === undefined) return 'silent'
  return answer.readUInt16BE(0) === ALLOCATED && !stunAttributes(answer).has(ERROR_CODE) ? 'works' : 'refused'
}

/** Sends a request until it is answered. Returns undefined if it is not. */
function exchange(
  socket: Socket,
  { host, port }: Server,
  attributes: [number, Buffer][],
  key?: Buffer,
): Promise<Buffer | undefined> {
  const id = randomBytes(12).toString('hex')
  const message = allocateRequest(id, attributes, key)
  return new Promise((resolve) => {
    const end = (answer?: Buffer) => {
      clearInterval(repeat)
      clearTimeout(timeout)
      resolve(answer)
    }
    const send = () => socket.send(message, port, host, () => {})
    const repeat = setInterval(send, REPEAT_MS)
    const timeout = setTimeout(end, TIMEOUT_MS)
    socket.on('message', (answer) => {
      if (answer.toString('hex', 8, 20) === id) end(answer)
    })
    send()
  })
}

function allocateRequest(id: string, attributes: readonly [number, Buffer][], key?: Buffer): Buffer {
  const encoded = attributes.map(([type, value]) => encodeAttribute(type, value))
  const message = Buffer.concat([stunMessage(ALLOCATE, id), ...encoded])
  if (key === undefined) return withLength(message, 0)
  // The signature covers a length that includes it.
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
