// Counts what the tunnels of one isolate have buffered, so that together they stay within its
// memory, and chooses the tunnel that must give way when they do not.

import { TUNNELS_BUFFERED_MAX } from '../../../protocol/core/edge/tunnel/events.ts'

export class BufferUsage<Holder> {
  /** The buffered characters of each holder, in the order in which they started buffering. */
  readonly #lengths = new Map<Holder, number>()
  #total = 0

  set(holder: Holder, length: number): void {
    this.#total += length - (this.#lengths.get(holder) ?? 0)

    if (length === 0) {
      this.#lengths.delete(holder)
    } else {
      this.#lengths.set(holder, length)
    }
  }

  /** If too much is buffered, returns the holder that has been behind the longest. */
  findHolderToEvict(): Holder | undefined {
    const [longestBehind] = this.#lengths.keys()
    return this.#total > TUNNELS_BUFFERED_MAX ? longestBehind : undefined
  }
}
