// Encrypts and numbers the *records* (the encrypted messages) that one side of a session sends.
//
// An *epoch* is the lifetime of one set of keys. It ends with a *step*, which derives the next keys
// from the current ones by a one-way hash, or with a new secret, which starts a new *generation*.

import type { Suite } from '../../crypto/suite.ts'
import { EpochKeys } from './epoch.ts'
import {
  concatWithHeadroom,
  type RecordType,
  recordNonce,
  SEQUENCE_MAX,
  writeHeader,
} from './layout.ts'

/** The keys take a step after this many records, counted over all channels. */
export const STEP_RECORDS = 2 ** 14
/**
 * The keys also take a step after this time, so an attacker who reads our memory cannot decrypt
 * records that were sent under earlier keys.
 */
export const STEP_MS = 60_000

export class RecordSender {
  readonly #suite: Suite
  /** The next sequence number of each channel. */
  readonly #nextSequences = new Map<number, number>()
  #keys: EpochKeys
  #recordsInEpoch = 0
  /** When the current keys were first used. */
  #epochStartMs: number | undefined

  constructor(suite: Suite, secret: Uint8Array) {
    this.#suite = suite
    this.#keys = new EpochKeys(secret, 0, 0) // Generation 0, step 0.
  }

  /** Calls must not overlap. */
  async seal(
    channel: number,
    type: RecordType,
    body: Uint8Array,
    nowMs: number,
  ): Promise<Uint8Array> {
    const sequence = this.#nextSequences.get(channel) ?? 0
    if (sequence > SEQUENCE_MAX) {
      throw new RangeError('the sequence number is too large')
    }

    // Increment first, so that a sequence number is never reused, even after a failure.
    this.#nextSequences.set(channel, sequence + 1)
    await this.#stepIfDue(nowMs)

    const { key, iv } = await this.#keys.channel(this.#suite, channel)

    // The epoch byte holds the generation and the step, so the receiver knows which keys to use.
    const header = writeHeader({ type, epoch: this.#keys.byte, sequence })
    const sealed = await key.seal(recordNonce(iv, header), header, body)
    return concatWithHeadroom(header, sealed)
  }

  /** Starts the next generation at step 0. Takes ownership of the secret, and erases it later. */
  renew(secret: Uint8Array): void {
    const { generation } = this.#keys
    this.#replaceKeys(new EpochKeys(secret, generation + 1, 0))
  }

  erase(): void {
    this.#keys.erase()
  }

  async #stepIfDue(nowMs: number): Promise<void> {
    this.#epochStartMs ??= nowMs

    const isUsedUp = this.#recordsInEpoch >= STEP_RECORDS
    const isTooOld = nowMs - this.#epochStartMs >= STEP_MS
    if (isUsedUp || isTooOld) {
      this.#replaceKeys(await this.#keys.next(this.#suite.hash))
      this.#epochStartMs = nowMs
    }

    this.#recordsInEpoch++
  }

  #replaceKeys(keys: EpochKeys): void {
    this.#keys.erase()
    this.#keys = keys
    this.#recordsInEpoch = 0
    this.#epochStartMs = undefined
  }
}
