// The key chain of another member. It moves only forward, and only after a frame was decrypted.
// Keys of skipped frames are not kept, because late frames would be out of order.

import type { Suite } from '../crypto/suite.ts'
import { wipe } from '../session/handshake/key-schedule.ts'
import type { BroadcastDrop } from './drops.ts'
import { messageKey, nextChain } from './key-chain.ts'
import type { Position, SealedFrame } from './layout.ts'
import { BROADCAST_STEPS_MAX, BROADCAST_STEPS_MIN } from './limits.ts'

export class ReceiverChain {
  readonly id: Uint8Array
  readonly #suite: Suite
  readonly #first: number
  #counter: number
  #key: Uint8Array
  #lost = false
  /** How many frames can be skipped. Halved by each frame that cannot be decrypted. */
  #reach = BROADCAST_STEPS_MAX
  #erased = false

  /** Takes over the key, and erases it later. */
  constructor(suite: Suite, { id, counter }: Position, key: Uint8Array) {
    this.#suite = suite
    this.id = id
    this.#first = counter
    this.#counter = counter
    this.#key = key
  }

  /** The counter of the next frame that can be decrypted. */
  get counter(): number {
    return this.#counter
  }

  /** True if too many frames were lost. Then only a newer key helps. */
  get lost(): boolean {
    return this.#lost
  }

  /** Call this for one frame at a time. Never rejects, whatever the bytes are. */
  async open(aad: Uint8Array, { counter, sealed }: SealedFrame): Promise<Uint8Array | BroadcastDrop> {
    if (this.#erased) return 'key-erased'
    if (counter < this.#first) return 'earlier'
    if (counter < this.#counter) return 'passed'
    if (counter - this.#counter > this.#reach) {
      this.#lost = true
      return 'too-far'
    }
    const there = await this.#walk(counter - this.#counter)
    const { key, nonce } = await messageKey(this.#suite, there)
    const padded = await key.open(nonce, aad, sealed)
    if (padded === undefined) this.#reach = Math.max(BROADCAST_STEPS_MIN, this.#reach >>> 1)
    else this.#stand(await nextChain(this.#suite.hash, there), counter + 1)
    wipe(there)
    return padded ?? 'unopened'
  }

  /** Continues with a newer key after too many frames were lost. Takes over the key. Returns false if it is of no use. */
  leap(counter: number, key: Uint8Array): boolean {
    if (!this.#lost || this.#erased || counter <= this.#counter) return false
    this.#stand(key, counter)
    return true
  }

  erase(): void {
    this.#erased = true
    wipe(this.#key)
  }

  /** Returns the chain key this many steps ahead. The chain itself does not move, because the frame may be forged. */
  async #walk(steps: number): Promise<Uint8Array> {
    let key: Uint8Array = this.#key.slice()
    for (let step = 0; step < steps; step++) {
      const next = await nextChain(this.#suite.hash, key)
      wipe(key)
      key = next
    }
    return key
  }

  #stand(key: Uint8Array, counter: number): void {
    wipe(this.#key)
    this.#key = key
    this.#counter = counter
    this.#lost = false
    this.#reach = BROADCAST_STEPS_MAX
  }
}
