// The hash ratchet behind encrypted broadcasts, for both the sender and the receivers. Each step
// derives the key of one message and the next chain key. A chain key reveals all later keys, but no
// earlier ones.
//
// All members have the chain key, so it cannot show who wrote a frame. Each chain therefore has an
// Ed25519 key, which signs its frames.

import { concat, utf8 } from '../base/bytes.ts'
import type { DropReason } from '../base/drops.ts'
import { NO_BYTES } from '../base/units.ts'
import type { Ed25519, Ed25519Key } from '../crypto/ed25519.ts'
import { type AeadKey, type Hash, SIZES, type Suite } from '../crypto/suite.ts'
import { expand, wipe } from '../session/handshake/key-schedule.ts'
import { KEY_ID_BYTES, type Position, type SealedFrame } from './frames.ts'
import { SIGNATURE_BYTES } from './limits.ts'

/**
 * Maximum number of consecutive lost broadcasts that a receiver can skip. Skipping a broadcast
 * takes one hash, so skipping the maximum number takes 8 ms in JavaScript, or 40 ms with a slow
 * WebCrypto. After a longer gap, the frame is dropped as `too-far` and the receiver requests a
 * newer key. Only the sender can cause that work, because the signature is verified first, and
 * receiver.ts limits how often.
 */
export const BROADCAST_STEPS_MAX = 256

/** Derives the key of one message from a chain key. */
const BROADCAST_MESSAGE = utf8('waypost/1 broadcast message')
/** Derives the next chain key from the current one. */
const BROADCAST_STEP = utf8('waypost/1 broadcast step')

export class SenderChain {
  readonly id: Uint8Array
  readonly sinceMs: number
  readonly #suite: Suite
  readonly #signer: Ed25519Key
  #key: Uint8Array
  #counter = 0
  #erased = false

  constructor(suite: Suite, signer: Ed25519Key, nowMs: number) {
    this.#suite = suite
    this.#signer = signer
    this.id = suite.random(KEY_ID_BYTES)
    this.#key = suite.random(SIZES.hash)
    this.sinceMs = nowMs
  }

  get position(): Position {
    return { id: this.id, counter: this.#counter }
  }

  /**
   * Returns what a member needs to open our frames: a copy of the current chain key, followed by
   * the Ed25519 public key.
   */
  get key(): Uint8Array {
    this.#check()
    return concat([this.#key, this.#signer.publicKey])
  }

  /**
   * Calls must not overlap. The chain advances before encrypting, so a key is never reused, even
   * after a failure.
   */
  async seal(aad: Uint8Array, padded: Uint8Array): Promise<Uint8Array> {
    this.#check()
    const { key, nonce } = await messageKey(this.#suite, this.#key)
    const next = await nextChain(this.#suite.hash, this.#key)
    wipe(this.#key)
    this.#key = next
    this.#counter++
    const sealed = await key.seal(nonce, aad, padded)
    return concat([sealed, await this.#signer.sign(concat([aad, sealed]))])
  }

  erase(): void {
    this.#erased = true
    wipe(this.#key)
  }

  /**
   * Throws if the key has been erased, because anyone could compute keys that are derived from
   * zeros.
   */
  #check(): void {
    if (this.#erased) throw new TypeError('this key chain has already been erased')
  }
}

/**
 * The key chain of another member. It advances only after a frame has been decrypted. Keys of
 * skipped frames are not retained, because delivering such a frame later would break the order.
 */
export class ReceiverChain {
  readonly id: Uint8Array
  readonly #suite: Suite
  readonly #ed25519: Ed25519
  readonly #verifyingKey: Uint8Array
  readonly #first: number
  /** The counter of the next frame that can be decrypted. */
  #counter: number
  #key: Uint8Array
  #lost = false
  #erased = false

  /** `key` comes from `SenderChain.key`. The chain takes ownership of it, and erases it later. */
  constructor(suite: Suite, ed25519: Ed25519, { id, counter }: Position, key: Uint8Array) {
    this.#suite = suite
    this.#ed25519 = ed25519
    this.#verifyingKey = key.slice(SIZES.hash)
    this.id = id
    this.#first = counter
    this.#counter = counter
    this.#key = key.subarray(0, SIZES.hash)
  }

  /** True if too many frames were lost, so that we need a newer key from the sender. */
  get lost(): boolean {
    return this.#lost
  }

  /**
   * Calls must not overlap. Invalid input returns a drop reason, and never rejects. `maySkip` is
   * asked only about signed frames.
   */
  async open(
    aad: Uint8Array,
    { counter, sealed }: SealedFrame,
    maySkip = (_steps: number) => true,
  ): Promise<Uint8Array | DropReason> {
    if (this.#erased) return 'key-erased'
    if (counter < this.#first) return 'earlier'
    if (counter < this.#counter) return 'passed'
    const [ciphertext, signature] = [
      sealed.subarray(0, -SIGNATURE_BYTES),
      sealed.subarray(-SIGNATURE_BYTES),
    ]
    const isSigned = this.#ed25519.verify(this.#verifyingKey, signature, concat([aad, ciphertext]))
    if (!(await isSigned.catch(() => false))) return 'signature'
    const steps = counter - this.#counter
    if (steps > BROADCAST_STEPS_MAX || (steps > 0 && !maySkip(steps))) {
      this.#lost = true
      return 'too-far'
    }
    const there = await this.#walk(steps)
    const { key, nonce } = await messageKey(this.#suite, there)
    const padded = await key.open(nonce, aad, ciphertext)
    if (padded !== undefined) this.#moveTo(await nextChain(this.#suite.hash, there), counter + 1)
    wipe(there)
    return padded ?? 'unopened'
  }

  /**
   * Resumes with a newer key after too many frames were lost, and takes ownership of that key.
   * Returns false if the key is not needed.
   */
  skipTo(counter: number, key: Uint8Array): boolean {
    if (!this.#lost || this.#erased || counter <= this.#counter) return false
    this.#moveTo(key.subarray(0, SIZES.hash), counter)
    return true
  }

  erase(): void {
    this.#erased = true
    wipe(this.#key)
  }

  /**
   * Returns the chain key the given number of steps ahead. The chain itself does not advance,
   * because the frame may fail to decrypt.
   */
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
  }
}

/** Derives a key that encrypts exactly one message, so its nonce is never reused. */
export async function messageKey(
  suite: Suite,
  chain: Uint8Array,
): Promise<{ key: AeadKey; nonce: Uint8Array }> {
  const both = await expand(
    suite.hash,
    chain,
    BROADCAST_MESSAGE,
    NO_BYTES,
    SIZES.aeadKey + SIZES.nonce,
  )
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
