// The keys that encrypt the records (messages) that one side of a session sends.
//
// These keys are replaced regularly. The period in which one set is used is an *epoch*, and two
// counters identify it. The *step* goes up when the secret is replaced by its own one-way hash (a
// ratchet). The *generation* goes up when a key update supplies a new secret.
//
// Each channel of the session has its own key, derived from the epoch's secret. All channels move
// to the next epoch together, so an idle channel does not keep old keys alive.

import { type AeadKey, type Hash, SIZES, type Suite } from '../../crypto/suite.ts'
import { expand } from '../handshake/key-schedule.ts'
import { RATCHET_LABEL, RECORD_IV_LABEL, RECORD_KEY_LABEL } from '../handshake/labels.ts'
import { wipe } from '../handshake/secrets.ts'

/** A record header has four bits each for the generation and the step. */
const MODULUS = 16
/**
 * Maximum number of ratchet steps by which a sender may be ahead of us. The header's four bits
 * distinguish 16 steps: seven ahead, the current one, and eight behind.
 */
export const STEPS_AHEAD_MAX = 7
/** Maximum number of past epochs whose keys the receiver retains for records that arrive late. */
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
  #isErased = false

  /** Takes ownership of the secret, and erases it later. */
  constructor(secret: Uint8Array, generation: number, step: number) {
    this.#secret = secret
    this.generation = generation
    this.step = step
  }

  /** The epoch as it appears in a record header. */
  get byte(): number {
    return ((this.generation % MODULUS) << 4) | (this.step % MODULUS)
  }

  /** Returns the key and the IV of one channel, and derives them on first use. */
  async channel(suite: Suite, channel: number): Promise<ChannelKey> {
    this.#assertNotErased()

    const cached = this.#channels.get(channel)
    if (cached !== undefined) {
      return cached
    }

    // The channel's number, as three big-endian bytes.
    const context = Uint8Array.of(channel >>> 16, channel >>> 8, channel)
    const [keyBytes, iv] = await Promise.all([
      expand(suite.hash, this.#secret, RECORD_KEY_LABEL, context),
      expand(suite.hash, this.#secret, RECORD_IV_LABEL, context, SIZES.nonce),
    ])
    const channelKey = { key: await suite.aead.key(keyBytes), iv }
    wipe(keyBytes)

    this.#channels.set(channel, channelKey)
    return channelKey
  }

  /** Ratchets forward by one step. */
  async next(hash: Hash): Promise<EpochKeys> {
    this.#assertNotErased()
    const secret = await expand(hash, this.#secret, RATCHET_LABEL, new Uint8Array())
    return new EpochKeys(secret, this.generation, this.step + 1)
  }

  /**
   * Returns how many steps the given epoch is ahead of this one, or undefined if it belongs to
   * another generation. The result is modulo 16, so an epoch that is one step behind gives 15.
   */
  stepsWithinGeneration(epochByte: number): number | undefined {
    const generation = epochByte >>> 4
    if (generation !== this.generation % MODULUS) {
      return undefined
    }

    const step = epochByte % MODULUS
    return (step - (this.step % MODULUS) + MODULUS) % MODULUS
  }

  /**
   * Must not overlap with `channel` or `next`. record-layer.ts ensures that, by running everything
   * that uses or erases one direction's keys in a single queue.
   */
  erase(): void {
    this.#isErased = true
    wipe(this.#secret)

    for (const { iv } of this.#channels.values()) {
      wipe(iv)
    }

    this.#channels.clear()
  }

  /**
   * Throws if the keys have been erased, because anyone could compute keys that are derived from
   * zeros.
   */
  #assertNotErased(): void {
    if (this.#isErased) {
      throw new TypeError('these keys have already been erased')
    }
  }
}
