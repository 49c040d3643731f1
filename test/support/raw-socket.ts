// A small WebSocket client over TCP that can stop reading, which no library allows. It implements
// RFC 6455 without extensions and fragments, because the edge does not use them.

import { randomBytes } from 'node:crypto'
import { connect, type Socket } from 'node:net'

const OPCODE = { text: 1, binary: 2, close: 8 } as const

export class RawSocket {
  readonly messages: Uint8Array[] = []
  readonly texts: string[] = []
  closed = false
  /** The reason in the server's close frame. */
  closeReason = ''
  readonly #tcp: Socket
  #received: Buffer = Buffer.alloc(0)
  #open = false
  #changed: () => void = () => {}

  private constructor(tcp: Socket) {
    this.#tcp = tcp
    tcp.on('data', (chunk) => {
      this.#received = Buffer.concat([this.#received, chunk])
      this.#parse()
      this.#changed()
    })

    tcp.on('close', () => {
      this.closed = true
      this.#changed()
    })
    tcp.on('error', () => {
      // Errors can be ignored, because a close event always follows.
    })
  }

  static async open(
    url: string,
    protocols: readonly string[],
    address?: string,
  ): Promise<RawSocket> {
    const { hostname, port, pathname, search, host } = new URL(url)
    const tcp = connect({ host: hostname, port: Number(port), noDelay: true })
    const socket = new RawSocket(tcp)
    tcp.write(
      [
        `GET ${pathname}${search} HTTP/1.1`,
        `Host: ${host}`,
        'Upgrade: websocket',
        'Connection: Upgrade',
        `Sec-WebSocket-Key: ${randomBytes(16).toString('base64')}`,
        'Sec-WebSocket-Version: 13',
        ...(protocols.length > 0 ? [`Sec-WebSocket-Protocol: ${protocols.join(', ')}`] : []),
        ...(address === undefined ? [] : [`CF-Connecting-IP: ${address}`]),
        '\r\n',
      ].join('\r\n'),
    )

    await socket.until(() => socket.#open)
    return socket
  }

  /**
   * Stops reading. From now on, data fills the buffers of the sender, of proxies and of the
   * operating systems.
   */
  stopsReading(): void {
    this.#tcp.pause()
  }

  readsAgain(): void {
    this.#tcp.resume()
  }

  send(message: Uint8Array | string): void {
    const payload = Buffer.from(message as Uint8Array)
    const head = Buffer.alloc(payload.length < 126 ? 2 : payload.length < 65_536 ? 4 : 10)
    head[0] = 0x80 | (typeof message === 'string' ? OPCODE.text : OPCODE.binary)
    head[1] = 0x80 | (head.length === 2 ? payload.length : head.length === 4 ? 126 : 127)

    if (head.length === 4) {
      head.writeUInt16BE(payload.length, 2)
    }

    if (head.length === 10) {
      head.writeUInt32BE(payload.length, 6)
    }

    // An all-zero mask is valid, and leaves the payload unchanged.
    this.#tcp.write(Buffer.concat([head, Buffer.alloc(4), payload]))
  }

  async until(condition: () => boolean): Promise<void> {
    while (!condition()) {
      if (this.closed) {
        throw new Error('the socket closed before the condition was met')
      }

      await new Promise<void>((resolve) => {
        this.#changed = resolve
      })
    }
  }

  destroy(): void {
    this.#tcp.destroy()
  }

  #parse(): void {
    if (!this.#open) {
      const end = this.#received.indexOf('\r\n\r\n')
      if (end < 0) {
        return
      }

      const status = this.#received.subarray(0, 12).toString()
      if (status !== 'HTTP/1.1 101') {
        throw new Error(`the request was not upgraded to a WebSocket: ${status}`)
      }

      this.#received = this.#received.subarray(end + 4)
      this.#open = true
    }

    for (let frame = this.#next(); frame !== undefined; frame = this.#next()) {
      if (frame.opcode === OPCODE.binary) {
        this.messages.push(frame.payload)
      }

      if (frame.opcode === OPCODE.text) {
        this.texts.push(Buffer.from(frame.payload).toString())
      }

      if (frame.opcode === OPCODE.close) {
        this.closeReason = Buffer.from(frame.payload.subarray(2)).toString()
        this.#tcp.end()
      }
    }
  }

  #next(): { readonly opcode: number; readonly payload: Uint8Array } | undefined {
    const bytes = this.#received
    if (bytes.length < 2) {
      return undefined
    }

    const short = bytes[1]! & 0x7f
    const head = short === 127 ? 10 : short === 126 ? 4 : 2
    if (bytes.length < head) {
      return undefined
    }

    const length =
      short === 127
        ? Number(bytes.readBigUInt64BE(2))
        : short === 126
          ? bytes.readUInt16BE(2)
          : short

    if (bytes.length < head + length) {
      return undefined
    }

    this.#received = bytes.subarray(head + length)
    return {
      opcode: bytes[0]! & 0x0f,
      payload: new Uint8Array(bytes.subarray(head, head + length)),
    }
  }
}
