// Encrypts records. It assigns each record its sequence number, and ratchets the keys forward at
// regular intervals.

import type { Suite } from '../../crypto/suite.ts'
import { EpochKeys } from './epoch.ts'
import {
  concatWithHeadroom,
  type RecordType,
  recordNonce,
  SEQUENCE_MAX,
  writeHeader,
} from './layout.ts'

/**
 * Number of records after which the keys ratchet forward, counted over all channels of a direction.
 */
export const STEP_RECORDS = 2 ** 14
/**
 * The keys also ratchet forward after this time, so an attacker who reads our memory cannot decrypt
 * records that were sent under earlier keys.
 */
export const STEP_MS = 60_000

export class RecordSender {
  readonly #suite: Suite
  /** The next sequence number of each channel. */
  readonly #nextSequences = new Map<number, number>()
  #keys: EpochKeys
  #recordsInEpoch = 0
  /** When the current keys were first used. An *epoch* is the lifetime of one set of keys. */
  #epochStartMs: number | undefined

  constructor(suite: Suite, secret: Uint8Array) {
    this.#suite = suite
    this.#keys = new EpochKeys(secret, 0, 0)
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
    const header = writeHeader({ type, epoch: this.#keys.byte, sequence })
    const sealed = await key.seal(recordNonce(iv, header), header, body)
    return concatWithHeadroom(header, sealed)
  }

  /** Takes ownership of a new secret, and uses it for all following records. */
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
