// The keys of one direction in one epoch. An epoch is a generation and a step. A new secret begins a generation. Within it, each step
// hashes the secret forward, and never back. All channels of a direction step together, so an idle channel keeps no old keys.

import { type AeadKey, type Hash, SIZES, type Suite } from '../../crypto/suite.ts'
import { expand, wipe, RECORD_IV, RECORD_KEY, RECORD_STEP } from '../handshake/key-schedule.ts'

/** The generation and the step have four bits each in a record. */
const MODULUS = 16
/** How many steps ahead a sender may be. With as many steps behind and the current one, four bits are unique. */
export const STEPS_AHEAD_MAX = 7
export const EPOCHS_BEHIND_MAX = 8

export interface ChannelKey {
  readonly key: AeadKey
  readonly iv: Uint8Array
}

export class EpochKeys {
  readonly generation: number
  readonly step: number
  readonly #secret: Uint8Array
  readonly #channels = new Map<number, ChannelKey>()
  #erased = false

  /** Takes over the secret, and erases it later. */
  constructor(secret: Uint8Array, generation: number, step: number) {
    this.#secret = secret
    this.generation = generation
    this.step = step
  }

  /** The epoch in a record's header. */
  get byte(): number {
    return ((this.generation % MODULUS) << 4) | (this.step % MODULUS)
  }

  async channel(suite: Suite, channel: number): Promise<ChannelKey> {
    this.#check()
    const known = this.#channels.get(channel)
    if (known !== undefined) return known
    const context = Uint8Array.of(channel >>> 16, channel >>> 8, channel)
    const [bytes, iv] = await Promise.all([
      expand(suite.hash, this.#secret, RECORD_KEY, context),
      expand(suite.hash, this.#secret, RECORD_IV, context, SIZES.nonce),
    ])
    const made = { key: await suite.aead.key(bytes), iv }
    wipe(bytes)
    this.#channels.set(channel, made)
    return made
  }

  async next(hash: Hash): Promise<EpochKeys> {
    this.#check()
    const secret = await expand(hash, this.#secret, RECORD_STEP, new Uint8Array())
    return new EpochKeys(secret, this.generation, this.step + 1)
  }

  /** Returns how many steps the header's epoch is after this one. Undefined if it is of another generation. */
  stepsTo(byte: number): number | undefined {
    if (byte >>> 4 !== this.generation % MODULUS) return undefined
    return ((byte % MODULUS) - (this.step % MODULUS) + MODULUS) % MODULUS
  }

  erase(): void {
    this.#erased = true
    wipe(this.#secret)
    for (const { iv } of this.#channels.values()) wipe(iv)
    this.#channels.clear()
  }

  /** Throws if the keys are erased, because keys made of zeros are public. */
  #check(): void {
    if (this.#erased) throw new TypeError('these keys are erased')
  }
}
