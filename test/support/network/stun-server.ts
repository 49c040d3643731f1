// A local STUN server for tests. It answers binding requests (RFC 5389) with the sender's address,
// or with a configured address to imitate a NAT. It can also stay silent to imitate a firewall.

import { createSocket, type Socket } from 'node:dgram'

const REQUEST = 0x0001
const RESPONSE = 0x0101
const COOKIE = 0x2112a442
const HEADER_BYTES = 20
const XOR_MAPPED_ADDRESS = 0x0020

export interface Mapping {
  readonly address: string
  readonly port: number
}

export class StunServer {
  readonly #socket: Socket
  requests = 0

  private constructor(socket: Socket, mapping: Mapping | undefined | 'silent') {
    this.#socket = socket
    socket.on('message', (message, from) => {
      if (message.length < HEADER_BYTES || message.readUInt16BE(0) !== REQUEST) {
        return
      }

      this.requests++

      if (mapping === 'silent') {
        return
      }

      socket.send(bindingResponse(message, mapping ?? from), from.port, from.address)
    })
  }

  /**
   * `mapping` is the address to report in every response. It defaults to the sender's real address.
   */
  static async start(mapping?: Mapping | 'silent'): Promise<StunServer> {
    const socket = createSocket('udp4')
    await new Promise<void>((resolve) => socket.bind(0, '127.0.0.1', resolve))
    return new StunServer(socket, mapping)
  }

  get url(): string {
    return `stun:127.0.0.1:${this.#socket.address().port}`
  }

  stop(): Promise<void> {
    return new Promise((resolve) => this.#socket.close(() => resolve()))
  }
}

function bindingResponse(request: Buffer, { address, port }: Mapping): Buffer {
  const response = Buffer.alloc(HEADER_BYTES + 12)
  response.writeUInt16BE(RESPONSE, 0)
  response.writeUInt16BE(12, 2)
  request.copy(response, 4, 4, HEADER_BYTES) // Copy the magic cookie and the transaction id.
  response.writeUInt16BE(XOR_MAPPED_ADDRESS, HEADER_BYTES)
  response.writeUInt16BE(8, HEADER_BYTES + 2)
  response.writeUInt8(1, HEADER_BYTES + 5)
  response.writeUInt16BE(port ^ (COOKIE >>> 16), HEADER_BYTES + 6)

  const bits = address.split('.').reduce((bits, part) => bits * 256 + Number(part), 0)
  response.writeUInt32BE((bits ^ COOKIE) >>> 0, HEADER_BYTES + 8)
  return response
}
