// The open streams of one link, and the rules for their numbers. One side opens the even streams
// and the other the odd ones, so the two never pick the same number. Numbers only increase, so a
// late frame for a stream that has ended can be told from a frame for one that never existed.

import { STREAMS_MAX, WINDOW_GROWTH_BYTES_MAX } from './limits.ts'
import { type GrowthPool, Stream } from './stream.ts'

/** Stream numbers have 32 bits. */
const STREAM_ID_LIMIT = 2 ** 32

export class StreamTable {
  readonly #streams = new Map<number, Stream>()
  /** How much the flow-control windows of all streams together may still grow. */
  readonly #pool: GrowthPool = { bytes: WINDOW_GROWTH_BYTES_MAX }
  /** The number of the peer's first stream, 0 or 1. All its streams have the same parity. */
  readonly #firstRemoteId: number
  #nextLocalId: number
  #nextRemoteId: number
  /** The number of open streams that we have opened ourselves. */
  #localCount = 0

  constructor({ usesEvenIds }: { readonly usesEvenIds: boolean }) {
    this.#nextLocalId = usesEvenIds ? 0 : 1
    this.#firstRemoteId = usesEvenIds ? 1 : 0
    this.#nextRemoteId = this.#firstRemoteId
  }

  get size(): number {
    return this.#streams.size
  }

  get nextLocalId(): number {
    return this.#nextLocalId
  }

  /** The lowest number that the peer may use for its next stream. */
  get nextRemoteId(): number {
    return this.#nextRemoteId
  }

  get hasHadStreams(): boolean {
    const firstLocalId = 1 - this.#firstRemoteId
    return this.#nextLocalId > firstLocalId || this.#nextRemoteId > this.#firstRemoteId
  }

  get(id: number): Stream | undefined {
    return this.#streams.get(id)
  }

  values(): Iterable<Stream> {
    return this.#streams.values()
  }

  /** Creates a stream of our own. Returns undefined if too many are open, or no number is left. */
  addLocal(): Stream | undefined {
    if (this.#localCount >= STREAMS_MAX || this.#nextLocalId >= STREAM_ID_LIMIT) {
      return undefined
    }

    const stream = new Stream(this.#nextLocalId, 'local', this.#pool)
    this.#streams.set(stream.id, stream)
    this.#nextLocalId += 2
    this.#localCount++

    return stream
  }

  /** Adds a stream that the peer has opened. Its number is used up even if there are too many. */
  addRemote(id: number): 'added' | 'not-theirs' | 'duplicate' | 'too-many' {
    if (!this.#isRemoteId(id)) {
      return 'not-theirs'
    }

    if (id < this.#nextRemoteId) {
      return 'duplicate'
    }

    this.#nextRemoteId = id + 2

    const remoteCount = this.#streams.size - this.#localCount
    if (remoteCount >= STREAMS_MAX) {
      return 'too-many'
    }

    this.#streams.set(id, new Stream(id, 'remote', this.#pool))
    return 'added'
  }

  /** Returns false if the stream had already been deleted. */
  delete(stream: Stream): boolean {
    const wasOpen = this.#streams.delete(stream.id)
    if (wasOpen && stream.isLocal) {
      this.#localCount--
    }

    return wasOpen
  }

  /** True if the side that owns this number has used or skipped it. */
  wasUsed(id: number): boolean {
    const nextId = this.#isRemoteId(id) ? this.#nextRemoteId : this.#nextLocalId
    return id < nextId
  }

  /** Marks the peer's numbers under `below` as used. Does nothing if `below` has our parity. */
  skipRemoteIds(below: number): void {
    if (this.#isRemoteId(below)) {
      this.#nextRemoteId = Math.max(this.#nextRemoteId, below)
    }
  }

  /** A peer that has restarted numbers its streams from the beginning. */
  resetRemoteIds(): void {
    this.#nextRemoteId = this.#firstRemoteId
  }

  #isRemoteId(id: number): boolean {
    return id % 2 === this.#firstRemoteId
  }
}
