// What a subscriber of a topic knows about one *neighbour*, which is another subscriber to which it
// has a direct link.

import { RateLimiter } from '../../core/base/rate-limiter.ts'

/** What a neighbour says about itself when the link opens, and again whenever it changes. */
interface NeighbourMode {
  /** True if it wants whole messages pushed to it, instead of only their ids. */
  readonly wantsBodies: boolean
  /** True if it forwards messages for others. */
  readonly isForwarder: boolean
}

export class Neighbour {
  readonly peer: string
  readonly linkedAtMs: number
  /** Limits the work that the neighbour's frames may cause. */
  readonly limiter = new RateLimiter()
  #mode: NeighbourMode | undefined

  constructor(peer: string, linkedAtMs: number) {
    this.peer = peer
    this.linkedAtMs = linkedAtMs
  }

  get hasSentMode(): boolean {
    return this.#mode !== undefined
  }

  get wantsBodies(): boolean {
    return this.#mode?.wantsBodies ?? false
  }

  get isForwarder(): boolean {
    return this.#mode?.isForwarder ?? false
  }

  setMode(mode: NeighbourMode): void {
    this.#mode = mode
  }
}
