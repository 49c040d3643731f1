// Frames that wait for their key, and the limit of all waiting bytes in a room. One limit is for
// all senders, because the edge can name any member as the sender.

import { equalBytes } from '../base/bytes.ts'
import { Queue } from '../base/queue.ts'
import { LINK_OVERHEAD_BYTES } from '../link/limits.ts'
import type { SealedFrame } from './layout.ts'
import { BROADCAST_HELD_BYTES_MAX, BROADCAST_HELD_MAX, BROADCAST_HELD_MS } from './limits.ts'

export class BufferBudget {
  #bytes = 0

  get bytes(): number {
    return this.#bytes
  }

  /** Returns false if the limit is reached. Even an empty item counts some bytes. */
  take(bytes: number): boolean {
    if (this.#bytes + bytes + LINK_OVERHEAD_BYTES > BROADCAST_HELD_BYTES_MAX) return false
    this.#bytes += bytes + LINK_OVERHEAD_BYTES
    return true
  }

  give(bytes: number): void {
    this.#bytes -= bytes + LINK_OVERHEAD_BYTES
  }
}

interface Held {
  readonly frame: SealedFrame
  readonly untilMs: number
}

/** The waiting frames of one sender, in the order of arrival. */
export class FrameBuffer {
  readonly #budget: BufferBudget
  readonly #held = new Queue<Held>()

  constructor(budget: BufferBudget) {
    this.#budget = budget
  }

  get wakeAtMs(): number | undefined {
    return this.#held.at(0)?.untilMs
  }

  /** Returns false if too much is waiting. */
  hold(frame: SealedFrame, nowMs: number): boolean {
    if (this.#held.length >= BROADCAST_HELD_MAX || !this.#budget.take(frame.sealed.length)) return false
    this.#held.push({ frame, untilMs: nowMs + BROADCAST_HELD_MS })
    return true
  }

  /** Removes and returns the frames with this key, sorted by their numbers. */
  release(id: Uint8Array): readonly SealedFrame[] {
    const frames = [...this.#held].map(({ frame }) => frame).filter((frame) => equalBytes(frame.id, id))
    this.#held.retain(({ frame }) => !equalBytes(frame.id, id))
    for (const { sealed } of frames) this.#budget.give(sealed.length)
    return frames.sort((one, other) => one.counter - other.counter)
  }

  /** Removes expired frames, and returns their number. */
  expire(nowMs: number): number {
    let expired = 0
    for (
      let first = this.#held.at(0);
      first !== undefined && first.untilMs <= nowMs;
      first = this.#held.at(0)
    ) {
      this.#held.shift()
      this.#budget.give(first.frame.sealed.length)
      expired++
    }
    return expired
  }

  clear(): number {
    return this.expire(Number.POSITIVE_INFINITY)
  }
}
