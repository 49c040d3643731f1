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

// The frame format is in RFC 6455, section 5.2.
const FINAL = 0x80
const CONTROL = 0x08
const MASKED = 0x80
const MASK_BYTES = 4
const LENGTH_BITS = 0x7f
const LENGTH_IN_2_BYTES = 126
const LENGTH_IN_8_BYTES = 127

/** Finds the ends of messages in the bytes that a client sends. */
export class MessageScanner {
  #header: number[] = []
  #payloadLeft = 0
  /** True from the first fragment of a message until the header of its last one. */
  #expectsFragment = false

  /** Returns how many leading bytes of the chunk complete a message, which may be none. */
  scan(chunk: Buffer): number {
    let end = 0

    for (let at = 0; at < chunk.length; ) {
      if (this.#payloadLeft > 0) {
        const skipped = Math.min(this.#payloadLeft, chunk.length - at)
        this.#payloadLeft -= skipped
        at += skipped
      } else {
        this.#readHeader(chunk.readUInt8(at++))
      }

      if (this.#header.length === 0 && this.#payloadLeft === 0 && !this.#expectsFragment) {
        end = at
      }
    }

    return end
  }

  #readHeader(byte: number): void {
    this.#header.push(byte)
    const [first = 0, second] = this.#header
    if (second === undefined) {
      return
    }

    const shortLength = second & LENGTH_BITS
    const lengthBytes = { [LENGTH_IN_2_BYTES]: 2, [LENGTH_IN_8_BYTES]: 8 }[shortLength] ?? 0
    if (this.#header.length < 2 + lengthBytes + (second & MASKED ? MASK_BYTES : 0)) {
      return
    }

    const longLength = this.#header.slice(2, 2 + lengthBytes).reduce((sum, b) => 256 * sum + b, 0)
    this.#payloadLeft = lengthBytes === 0 ? shortLength : longLength
    this.#header = []

    // A control frame may come between two fragments, and does not end their message.
    if ((first & CONTROL) === 0) {
      this.#expectsFragment = (first & FINAL) === 0
    }
  }
}

export class MessagePool {
  /** What each client holds, and when the oldest of those bytes arrived. */
  readonly #holders = new Map<Duplex, { bytes: number; readonly sinceMs: number }>()
  readonly #onDrop: () => void
  #bytes = 0

  constructor(onDrop: () => void) {
    this.#onDrop = onDrop
  }

  /** Forwards the whole messages that a client sends to the server. */
  forward(client: Duplex, server: Duplex): void {
    const scanner = new MessageScanner()
    let unfinished: Buffer[] = []

    const keep = (bytes: Buffer) => {
      unfinished.push(bytes)
      this.#charge(client, bytes.buffer.byteLength + CHUNK_OVERHEAD_BYTES)
    }

    client.on('data', (chunk: Buffer) => {
      const end = scanner.scan(chunk)
      if (end === 0) {
        keep(chunk)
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
          keep(chunk.subarray(end))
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
      this.#onDrop()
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
