// Our own key chain. It encrypts our next broadcast. Members get its current key, with which they can read from there on.

import { SIZES, type Suite } from '../crypto/suite.ts'
import { wipe } from '../session/handshake/key-schedule.ts'
import { messageKey, nextChain } from './key-chain.ts'
import { KEY_ID_BYTES, type Position } from './layout.ts'

export class SenderChain {
  readonly id: Uint8Array
  readonly sinceMs: number
  readonly #suite: Suite
  #key: Uint8Array
  #counter = 0
  #erased = false

  constructor(suite: Suite, nowMs: number) {
    this.#suite = suite
    this.id = suite.random(KEY_ID_BYTES)
    this.#key = suite.random(SIZES.hash)
    this.sinceMs = nowMs
  }

  get position(): Position {
    return { id: this.id, counter: this.#counter }
  }

  /** Returns a copy of the current key. */
  get key(): Uint8Array {
    this.#check()
    return this.#key.slice()
  }

  /** Call this for one broadcast at a time. Moves on first, so that no key is used twice, even after a failure. */
  async seal(aad: Uint8Array, padded: Uint8Array): Promise<Uint8Array> {
    this.#check()
    const { key, nonce } = await messageKey(this.#suite, this.#key)
    const next = await nextChain(this.#suite.hash, this.#key)
    wipe(this.#key)
    this.#key = next
    this.#counter++
    return key.seal(nonce, aad, padded)
  }

  erase(): void {
    this.#erased = true
    wipe(this.#key)
  }

  /** Throws if the key is erased, because keys made of zeros are public. */
  #check(): void {
    if (this.#erased) throw new TypeError('this chain is erased')
  }
}
