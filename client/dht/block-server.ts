// Serves blocks that are stored here to peers. A peer needs nothing but the hash of a block. For a slow peer, one block at a time is in
// memory.

import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import {
  type BlockName,
  encodeBlockHead,
  encodeMissing,
  WantReader,
} from '../../protocol/dht/block-exchange/frames.ts'
import { SERVED_MAX, SERVED_OF_PEER_MAX } from '../../protocol/dht/content-limits.ts'
import type { DhtDrop } from '../../protocol/dht/types.ts'
import type { WaypostStream } from '../core/index.ts'

interface Client {
  readonly peer: PeerId
  isIdle: boolean
}

export class BlockServer {
  readonly #find: (name: BlockName) => Promise<Uint8Array | undefined>
  readonly #dropped: (reason: DhtDrop) => void
  /** The least recently used first. */
  readonly #streams = new Map<WaypostStream, Client>()

  constructor(
    find: (name: BlockName) => Promise<Uint8Array | undefined>,
    dropped: (reason: DhtDrop) => void,
  ) {
    this.#find = find
    this.#dropped = dropped
  }

  take(stream: WaypostStream): void {
    const ofPeer = [...this.#streams.values()].filter(({ peer }) => peer === stream.peer).length
    if (ofPeer >= SERVED_OF_PEER_MAX || !this.#makesRoom()) {
      this.#dropped('rate-limited')
      return stream.reset()
    }
    const client = { peer: stream.peer, isIdle: true }
    this.#streams.set(stream, client)
    void this.#serve(stream, client)
      .catch(() => stream.reset())
      .finally(() => this.#streams.delete(stream))
  }

  /** Resets the least recently used idle stream if there are too many. Returns false if none is idle. */
  #makesRoom(): boolean {
    if (this.#streams.size < SERVED_MAX) return true
    for (const [stream, { isIdle }] of this.#streams) {
      if (!isIdle) continue
      this.#streams.delete(stream)
      stream.reset()
      return true
    }
    return false
  }

  async #serve(stream: WaypostStream, client: Client): Promise<void> {
    const { readable, writable } = stream
    const [reader, writer] = [readable.getReader(), writable.getWriter()]
    writer.closed.catch(() => {}) // The next write fails too.
    const wants = new WantReader()
    for (;;) {
      const { done, value } = await reader.read()
      if (done) return writer.close()
      const frames = wants.push(value)
      if (typeof frames === 'string') {
        this.#dropped(frames)
        throw new TypeError(`malformed frame: ${frames}`)
      }
      client.isIdle = false
      for (const name of frames) await this.#answer(writer, await this.#find(name))
      client.isIdle = true
      if (this.#streams.delete(stream)) this.#streams.set(stream, client)
    }
  }

  async #answer(
    writer: WritableStreamDefaultWriter<Uint8Array>,
    bytes: Uint8Array | undefined,
  ): Promise<void> {
    if (bytes === undefined) return writer.write(encodeMissing())
    writer.write(encodeBlockHead(bytes.length)).catch(() => {}) // The next write fails too.
    await writer.write(bytes)
  }
}
