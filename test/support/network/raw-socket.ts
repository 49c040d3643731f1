// A small WebSocket client over TCP that can stop reading, which no library allows. It implements
// RFC 6455 without extensions and fragments, because the edge does not use them.

import { randomBytes } from 'node:crypto'
import { connect, type Socket } from 'node:net'

const OPCODE = { text: 1, binary: 2, close: 8 } as const
const FINAL = 0x80
const MASKED = 0x80
/** These values of the 7-bit length mean that the real length follows, in 16 or 64 bits. */
const LENGTH_16 = 126
const LENGTH_64 = 127
const EXTENDED_LENGTH_BYTES: Readonly<Record<number, number>> = { [LENGTH_16]: 2, [LENGTH_64]: 8 }

export class RawSocket {
  readonly messages: Uint8Array[] = []
  readonly texts: string[] = []
  closed = false
  /** The reason in the server's close frame. */
  closeReason = ''
  readonly #tcp: Socket
  #received: Buffer = Buffer.alloc(0)
  #isUpgraded = false
  #wakeWaiter: () => void = () => {}

  private constructor(tcp: Socket) {
    this.#tcp = tcp
    tcp.on('data', (chunk: Buffer) => {
      this.#received = Buffer.concat([this.#received, chunk])
      this.#parse()
      this.#wakeWaiter()
    })

    tcp.on('close', () => {
      this.closed = true
      this.#wakeWaiter()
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

    await socket.until(() => socket.#isUpgraded)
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
    const opcode = typeof message === 'string' ? OPCODE.text : OPCODE.binary
    const header = encodeHeader(opcode, payload.length)

    // An all-zero mask is valid, and leaves the payload unchanged.
    this.#tcp.write(Buffer.concat([header, Buffer.alloc(4), payload]))
  }

  async until(condition: () => boolean): Promise<void> {
    while (!condition()) {
      if (this.closed) {
        throw new Error('the socket closed before the condition was met')
      }

      await new Promise<void>((resolve) => {
        this.#wakeWaiter = resolve
      })
    }
  }

  destroy(): void {
    this.#tcp.destroy()
  }

  #parse(): void {
    if (!this.#isUpgraded) {
      const end = this.#received.indexOf('\r\n\r\n')
      if (end < 0) {
        return
      }

      const status = this.#received.subarray(0, 12).toString()
      if (status !== 'HTTP/1.1 101') {
        throw new Error(`the request was not upgraded to a WebSocket: ${status}`)
      }

      this.#received = this.#received.subarray(end + 4)
      this.#isUpgraded = true
    }

    for (let frame = this.#takeFrame(); frame !== undefined; frame = this.#takeFrame()) {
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

  #takeFrame(): { readonly opcode: number; readonly payload: Uint8Array } | undefined {
    const bytes = this.#received
    if (bytes.length < 2) {
      return undefined
    }

    const shortLength = bytes[1]! & 0x7f
    const headerBytes = 2 + (EXTENDED_LENGTH_BYTES[shortLength] ?? 0)
    if (bytes.length < headerBytes) {
      return undefined
    }

    const end = headerBytes + readLength(bytes, shortLength)
    if (bytes.length < end) {
      return undefined
    }

    this.#received = bytes.subarray(end)
    return { opcode: bytes[0]! & 0x0f, payload: new Uint8Array(bytes.subarray(headerBytes, end)) }
  }
}

function encodeHeader(opcode: number, length: number): Buffer {
  const first = FINAL | opcode
  if (length < LENGTH_16) {
    return Buffer.of(first, MASKED | length)
  }

  if (length <= 0xffff) {
    const header = Buffer.of(first, MASKED | LENGTH_16, 0, 0)
    header.writeUInt16BE(length, 2)
    return header
  }

  const header = Buffer.concat([Buffer.of(first, MASKED | LENGTH_64), Buffer.alloc(8)])
  header.writeBigUInt64BE(BigInt(length), 2)
  return header
}

function readLength(frame: Buffer, shortLength: number): number {
  if (shortLength === LENGTH_64) {
    return Number(frame.readBigUInt64BE(2))
  }

  return shortLength === LENGTH_16 ? frame.readUInt16BE(2) : shortLength
}
