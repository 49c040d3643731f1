// Serves locally stored blocks to any peer that knows their hashes. The server holds only one block
// per stream in memory, however slowly the peer reads.

import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import {
  type BlockName,
  createWantReader,
  encodeBlockHead,
  encodeMissing,
  isFrameProblem,
} from '../../protocol/dht/block-exchange/frames.ts'
import type { DhtDrop } from '../../protocol/dht/types.ts'
import type { WaypostStream } from '../core/index.ts'

/**
 * Limits on incoming block streams, per peer and in total. A peer opens one stream per download,
 * and its earlier streams may still be open. A stream that exceeds the per-peer limit is reset.
 * When the total limit is reached, the least recently used idle stream is reset. If no stream is
 * idle, the new one is reset instead.
 */
export const STREAMS_PER_PEER_MAX = 8
export const BLOCK_STREAMS_MAX = 64

interface StreamState {
  readonly peer: PeerId
  /** True while every request on the stream has been answered. */
  isIdle: boolean
}

export class BlockServer {
  readonly #findBlock: (name: BlockName) => Promise<Uint8Array | undefined>
  readonly #reportDrop: (reason: DhtDrop) => void
  /** Open streams, ordered from least to most recently used. */
  readonly #streams = new Map<WaypostStream, StreamState>()

  constructor(
    findBlock: (name: BlockName) => Promise<Uint8Array | undefined>,
    reportDrop: (reason: DhtDrop) => void,
  ) {
    this.#findBlock = findBlock
    this.#reportDrop = reportDrop
  }

  /** Answers the requests on a new stream, or resets the stream if it exceeds a limit. */
  accept(stream: WaypostStream): void {
    const peerStreams = [...this.#streams.values()].filter(({ peer }) => peer === stream.peer)
    if (peerStreams.length >= STREAMS_PER_PEER_MAX || !this.#freeStreamSlot()) {
      this.#reportDrop('rate-limited')
      return stream.reset()
    }

    const state = { peer: stream.peer, isIdle: true }
    this.#streams.set(stream, state)

    void this.#serve(stream, state)
      .catch(() => {
        // The peer broke off or sent a malformed frame, or `findBlock` failed and has reported why.
        // The reset makes the peer retry or turn to another provider.
        return stream.reset()
      })
      .finally(() => this.#streams.delete(stream))
  }

  /**
   * Makes room for a new stream, resetting the least recently used idle one if necessary. Returns
   * false if all streams are busy.
   */
  #freeStreamSlot(): boolean {
    if (this.#streams.size < BLOCK_STREAMS_MAX) {
      return true
    }

    for (const [stream, { isIdle }] of this.#streams) {
      if (!isIdle) {
        continue
      }

      this.#streams.delete(stream)
      stream.reset()
      return true
    }

    return false
  }

  /** Answers the peer's requests in order, until the peer closes the stream. */
  async #serve(stream: WaypostStream, state: StreamState): Promise<void> {
    const reader = stream.readable.getReader()
    const writer = stream.writable.getWriter()
    writer.closed.catch(() => {}) // The next write fails too.

    const readWants = createWantReader()
    for (;;) {
      const { done, value } = await reader.read()
      if (done) {
        return writer.close()
      }

      const namesOrProblem = readWants(value)
      if (isFrameProblem(namesOrProblem)) {
        this.#reportDrop(namesOrProblem)
        throw new TypeError(`malformed frame: ${namesOrProblem}`)
      }

      state.isIdle = false
      for (const name of namesOrProblem) {
        const bytes = await this.#findBlock(name)
        await this.#answer(writer, bytes)
      }
      state.isIdle = true

      // Move the stream to the end of the order, unless it has been evicted.
      if (this.#streams.delete(stream)) {
        this.#streams.set(stream, state)
      }
    }
  }

  async #answer(
    writer: WritableStreamDefaultWriter<Uint8Array>,
    bytes: Uint8Array | undefined,
  ): Promise<void> {
    if (bytes === undefined) {
      return writer.write(encodeMissing())
    }

    writer.write(encodeBlockHead(bytes.length)).catch(() => {}) // The next write fails too.
    await writer.write(bytes)
  }
}
