// Holds back each WebSocket message until all of it has arrived.
//
// workerd buffers up to 32 MiB of an unfinished message for every socket, and has no setting
// against that. So `serve` lets it see only whole messages, and keeps the unfinished ones in one
// pool of a fixed size. When the pool is full, the client that has held the most bytes for the
// longest time is dropped.

import type { Duplex } from 'node:stream'
import { MessageScanner } from './websocket-frames.ts'

/** Twice the largest message that workerd accepts. */
export const POOL_BYTES = 64 * 2 ** 20
/** Each chunk is charged this much extra, so that sending single bytes gains nothing. */
const CHUNK_OVERHEAD_BYTES = 512
/** Enough for the largest message in fragments of 2 KiB. */
const FRAMES_MAX = 16_384

/** The memory that the unfinished messages of all WebSockets share. */
export class MessagePool {
  /** What each client holds, and when the oldest of those bytes arrived. */
  readonly #holders = new Map<Duplex, { bytes: number; readonly sinceMs: number }>()
  readonly #onDrop: (reason: string) => void
  #totalBytes = 0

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
      // The chunk's bytes up to the end of the last message that ends in it, or 0 if none does.
      const completeBytes = scanner.scan(chunk)
      if (scanner.frames > FRAMES_MAX) {
        client.destroy()
        this.#onDrop('its message has too many frames')
        return
      }

      if (completeBytes === 0) {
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

      server.write(chunk.subarray(0, completeBytes), () => {
        this.#release(client)

        if (completeBytes < chunk.length) {
          holdBack(chunk.subarray(completeBytes))
        }

        client.resume()
      })
    })

    client.on('close', () => {
      unfinished = []
      this.#release(client)

      // Bytes that the server has not taken yet no longer count against the pool. Ending the socket
      // gracefully would keep them in memory, so we destroy it.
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
    this.#totalBytes += bytes

    while (this.#totalBytes > POOL_BYTES) {
      const costliest = this.#costliestHolder() ?? client
      this.#release(costliest)
      costliest.destroy()
      this.#onDrop('unfinished messages have filled their memory')
    }
  }

  /**
   * Returns the client with the largest product of bytes and waiting time. If only time counted, an
   * attacker's large messages could push out a slow user's small one. If only size counted, many
   * small messages that never end could keep out every larger one.
   */
  #costliestHolder(): Duplex | undefined {
    const nowMs = performance.now()
    let costliest: Duplex | undefined
    let highestCost = 0

    for (const [client, { bytes, sinceMs }] of this.#holders) {
      // The extra millisecond gives a cost to bytes that have only just arrived.
      const heldMs = nowMs - sinceMs + 1
      const cost = bytes * heldMs
      if (cost > highestCost) {
        costliest = client
        highestCost = cost
      }
    }

    return costliest
  }

  #release(client: Duplex): void {
    this.#totalBytes -= this.#holders.get(client)?.bytes ?? 0
    this.#holders.delete(client)
  }
}
