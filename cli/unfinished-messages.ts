// Holds back each WebSocket message until all of it has arrived.
//
// workerd buffers up to 32 MiB of an unfinished message for every socket, and has no setting
// against that. So `serve` lets it see only whole messages, and charges the unfinished ones to its
// pool (memory-pool.ts).

import type { Duplex } from 'node:stream'
import type { FrontContext } from './front-context.ts'
import type { AddressGroup } from './http-connections.ts'
import type { Holder } from './memory-pool.ts'
import { MessageScanner } from './websocket-frames.ts'

/** Enough for the largest message in fragments of 2 KiB. */
const FRAMES_MAX = 16_384

/** Forwards the whole messages that a client sends to the server. */
export function forwardWholeMessages(
  { pool, drop }: Pick<FrontContext, 'pool' | 'drop'>,
  client: Duplex,
  server: Duplex,
  address: AddressGroup,
): void {
  const scanner = new MessageScanner()
  let unfinished: Buffer[] = []

  const holder: Holder = {
    address,
    evict: () => drop(client, 'dropped a WebSocket, because uploads have filled their memory'),
  }

  const charge = (bytes: number) => {
    if (!client.destroyed) {
      pool.charge(holder, bytes)
    }
  }

  const holdBack = (bytes: Buffer) => {
    unfinished.push(bytes)

    // A slice keeps its whole underlying buffer alive, so that is what it costs.
    charge(bytes.buffer.byteLength)
  }

  client.on('data', (chunk: Buffer) => {
    // The chunk's bytes up to the end of the last message that ends in it, or 0 if none does.
    const completeBytes = scanner.scan(chunk)
    if (scanner.frames > FRAMES_MAX) {
      drop(client, 'dropped a WebSocket, because its message has too many frames')
      return
    }

    if (completeBytes === 0) {
      holdBack(chunk)
      return
    }

    // The messages stay charged until the server has taken them, and the client waits for that.
    charge(chunk.length)
    client.pause()

    for (const part of unfinished) {
      server.write(part)
    }

    unfinished = []

    server.write(chunk.subarray(0, completeBytes), () => {
      pool.release(holder)

      if (completeBytes < chunk.length) {
        holdBack(chunk.subarray(completeBytes))
      }

      client.resume()
    })
  })

  client.on('close', () => {
    unfinished = []
    pool.release(holder)

    // Bytes that the server has not taken yet no longer count against the pool. Ending the socket
    // gracefully would keep them in memory, so we destroy it.
    if (server.writableLength > 0) {
      server.destroy()
    } else {
      server.end()
    }
  })
}
