// One step of a key chain: derives the key of a message, and the key of the next step. A chain key
// gives all later keys, and no earlier ones.

import { NO_BYTES } from '../base/units.ts'
import { type AeadKey, type Hash, SIZES, type Suite } from '../crypto/suite.ts'
import { expand, wipe } from '../session/handshake/key-schedule.ts'
import { type BroadcastDrop, type Position, type SealedFrame, KEY_ID_BYTES } from './frames.ts'
import { utf8 } from '../base/bytes.ts'

/**
 * Lost broadcasts in a row that a receiver can skip. Each takes a hash: together 8 ms in JavaScript, or 40 ms with a slow WebCrypto. Above:
 * `too-far`, and the receiver asks for a newer key. Each frame that cannot be decrypted halves the number, so forged frames cost little
 * more than real ones.
 */
export const BROADCAST_STEPS_MAX = 256
export const BROADCAST_STEPS_MIN = 8

/** With the network and the room, so that nothing is valid in another room. */
export const BROADCAST_ROOM = utf8('waypost/1 broadcast room')
/** From a chain key: the key of one message. */
const BROADCAST_MESSAGE = utf8('waypost/1 broadcast message')
/** From a chain key: the next chain key. */
const BROADCAST_STEP = utf8('waypost/1 broadcast step')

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

/**
 * The key chain of another member. It advances only after a frame has been decrypted. Keys of skipped frames are not retained,
 * because delivering such a frame later would break the order.
 */
export class ReceiverChain {
  readonly id: Uint8Array
  readonly #suite: Suite
  readonly #first: number
  #counter: number
  #key: Uint8Array
  #lost = false
  /** How many frames can be skipped. Halved by each frame that cannot be decrypted. */
  #skipMax = BROADCAST_STEPS_MAX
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
    if (counter - this.#counter > this.#skipMax) {
      this.#lost = true
      return 'too-far'
    }
    const there = await this.#walk(counter - this.#counter)
    const { key, nonce } = await messageKey(this.#suite, there)
    const padded = await key.open(nonce, aad, sealed)
    if (padded === undefined) this.#skipMax = Math.max(BROADCAST_STEPS_MIN, this.#skipMax >>> 1)
    else this.#moveTo(await nextChain(this.#suite.hash, there), counter + 1)
    wipe(there)
    return padded ?? 'unopened'
  }

  /** Continues with a newer key after too many frames were lost. Takes over the key. Returns false if it is of no use. */
  skipTo(counter: number, key: Uint8Array): boolean {
    if (!this.#lost || this.#erased || counter <= this.#counter) return false
    this.#moveTo(key, counter)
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

  #moveTo(key: Uint8Array, counter: number): void {
    wipe(this.#key)
    this.#key = key
    this.#counter = counter
    this.#lost = false
    this.#skipMax = BROADCAST_STEPS_MAX
  }
}


export interface MessageKey {
  readonly key: AeadKey
  readonly nonce: Uint8Array
}

/** The key of exactly one message, so its nonce is never used twice. */
export async function messageKey(suite: Suite, chain: Uint8Array): Promise<MessageKey> {
  const both = await expand(suite.hash, chain, BROADCAST_MESSAGE, NO_BYTES, SIZES.aeadKey + SIZES.nonce)
  const made = {
    key: await suite.aead.key(both.subarray(0, SIZES.aeadKey)),
    nonce: both.slice(SIZES.aeadKey),
  }
  wipe(both)
  return made
}

export function nextChain(hash: Hash, chain: Uint8Array): Promise<Uint8Array> {
  return expand(hash, chain, BROADCAST_STEP, NO_BYTES)
}
