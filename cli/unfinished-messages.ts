// Holds back each WebSocket message until all of it has arrived.
//
// workerd buffers up to 32 MiB of an unfinished message for every socket, and has no setting
// against that. So `serve` lets it see only whole messages, and keeps the unfinished ones in one
// pool of a fixed size. When the pool is full, the socket with the largest product of bytes and
// waiting time is dropped. By time alone, large messages could displace a slow user's small one. By
// size alone, small ones that never end could keep out every larger one.

import type { Duplex } from 'node:stream'

/** Twice the largest message that workerd accepts. */
export const POOL_BYTES = 64 * 2 ** 20
/** Each chunk is charged this much extra, so that sending single bytes gains nothing. */
const CHUNK_OVERHEAD_BYTES = 512
/** Enough for the largest message in fragments of 2 KiB. */
const FRAMES_MAX = 16_384

// The frame format is in RFC 6455, section 5.2.
const FINAL = 0x80
const CONTROL = 0x08
const MASKED = 0x80
export const MASK_BYTES = 4
export const LENGTH_BITS = 0x7f
const LENGTH_IN_2_BYTES = 126
const LENGTH_IN_8_BYTES = 127

/** Finds the ends of messages in the bytes that a client sends. */
export class MessageScanner {
  /** Our position in a frame's header, and where its length field and the header itself end. */
  #headerIndex = 0
  #lengthEnd = 0
  #headerEnd = 0
  #payloadLeft = 0
  /** True from the first fragment of a message until the header of its last one. */
  #expectsFragment = false
  #frames = 0

  /** How many frames the unfinished message has so far. */
  get frames(): number {
    return this.#frames
  }

  /** Returns how many leading bytes of the chunk complete a message, which may be none. */
  scan(chunk: Buffer): number {
    let end = 0

    for (let index = 0; index < chunk.length; ) {
      const isInPayload = this.#headerIndex === 0 && this.#payloadLeft > 0
      if (isInPayload) {
        const skipped = Math.min(this.#payloadLeft, chunk.length - index)
        this.#payloadLeft -= skipped
        index += skipped
      } else {
        this.#readHeader(chunk.readUInt8(index))
        index++
      }

      const isBetweenFrames = this.#headerIndex === 0 && this.#payloadLeft === 0
      if (isBetweenFrames && !this.#expectsFragment) {
        end = index
        this.#frames = 0
      }
    }

    return end
  }

  /** A stranger can send nothing but headers, so this must not allocate. */
  #readHeader(byte: number): void {
    const index = this.#headerIndex++

    if (index === 0) {
      this.#frames++

      // A control frame may come between two fragments, and does not end their message.
      if ((byte & CONTROL) === 0) {
        this.#expectsFragment = (byte & FINAL) === 0
      }

      return
    }

    // The second byte holds a short length, or announces a longer one, which follows big-endian.
    if (index === 1) {
      const lengthBytes = extraLengthBytes(byte & LENGTH_BITS)
      this.#payloadLeft = lengthBytes === 0 ? byte & LENGTH_BITS : 0
      this.#lengthEnd = 2 + lengthBytes
      this.#headerEnd = this.#lengthEnd + (byte & MASKED ? MASK_BYTES : 0)
    } else if (index < this.#lengthEnd) {
      this.#payloadLeft = 256 * this.#payloadLeft + byte
    }

    if (this.#headerIndex === this.#headerEnd) {
      this.#headerIndex = 0
    }
  }
}

/** Returns the size of the length field that follows a header's second byte. */
export function extraLengthBytes(shortLength: number): number {
  if (shortLength === LENGTH_IN_8_BYTES) {
    return 8
  }

  return shortLength === LENGTH_IN_2_BYTES ? 2 : 0
}

/** The memory that the unfinished messages of all WebSockets share. */
export class MessagePool {
  /** What each client holds, and when the oldest of those bytes arrived. */
  readonly #holders = new Map<Duplex, { bytes: number; readonly sinceMs: number }>()
  readonly #onDrop: (reason: string) => void
  #bytes = 0

  constructor(onDrop: (reason: string) => void) {
    this.#onDrop = onDrop
  }

  /** Forwards the whole messages that a client sends to the server. */
  forward(client: Duplex, server: Duplex): void {
    const scanner = new MessageScanner()
    let unfinished: Buffer[] = []

    const holdBack = (bytes: Buffer) => {
      unfinished.push(bytes)

      // A slice keeps its whole underlying buffer alive, so that is what it costs.
      this.#charge(client, bytes.buffer.byteLength + CHUNK_OVERHEAD_BYTES)
    }

    client.on('data', (chunk: Buffer) => {
      const end = scanner.scan(chunk)
      if (scanner.frames > FRAMES_MAX) {
        client.destroy()
        this.#onDrop('its message has too many frames')
        return
      }

      const completesMessage = end > 0
      if (!completesMessage) {
        holdBack(chunk)
        return
      }

      // The messages stay charged until the server has taken them, and the client waits for that.
      this.#charge(client, chunk.length)
      client.pause()

      for (const part of unfinished) {
        server.write(part)
      }

      unfinished = []

      server.write(chunk.subarray(0, end), () => {
        this.#release(client)

        if (end < chunk.length) {
          holdBack(chunk.subarray(end))
        }

        client.resume()
      })
    })

    client.on('close', () => {
      unfinished = []
      this.#release(client)

      // Otherwise, a server that does not read would keep bytes that nobody is charged for.
      if (server.writableLength > 0) {
        server.destroy()
      } else {
        server.end()
      }
    })
  }

  /** Counts bytes against the pool, and drops clients until they fit. */
  #charge(client: Duplex, bytes: number): void {
    if (client.destroyed) {
      return
    }

    const holding = this.#holders.get(client) ?? { bytes: 0, sinceMs: performance.now() }
    holding.bytes += bytes
    this.#holders.set(client, holding)
    this.#bytes += bytes

    while (this.#bytes > POOL_BYTES) {
      const costliest = this.#costliestHolder() ?? client
      this.#release(costliest)
      costliest.destroy()
      this.#onDrop('unfinished messages have filled their memory')
    }
  }

  #costliestHolder(): Duplex | undefined {
    const nowMs = performance.now()
    let costliest: Duplex | undefined
    let highestCost = 0

    for (const [client, { bytes, sinceMs }] of this.#holders) {
      const cost = bytes * (nowMs - sinceMs + 1)
      if (cost > highestCost) {
        costliest = client
        highestCost = cost
      }
    }

    return costliest
  }

  #release(client: Duplex): void {
    this.#bytes -= this.#holders.get(client)?.bytes ?? 0
    this.#holders.delete(client)
  }
}
