// Encrypts records. It assigns each record its sequence number, and ratchets the keys forward at
// regular intervals.

import type { Suite } from '../../crypto/suite.ts'
import { EpochKeys } from './epoch.ts'
import {
  nonceOf,
  RECORD_FRONT_BYTES,
  type RecordType,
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
  readonly #sequences = new Map<number, number>()
  #keys: EpochKeys
  #records = 0
  #sinceMs: number | undefined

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
    const sequence = this.#sequences.get(channel) ?? 0
    if (sequence > SEQUENCE_MAX) {
      throw new RangeError('the sequence number is too large')
    }

    // Increment first, so that a sequence number is never reused, even after a failure.
    this.#sequences.set(channel, sequence + 1)
    await this.#stepIfDue(nowMs)

    const { key, iv } = await this.#keys.channel(this.#suite, channel)
    const header = writeHeader({ type, epoch: this.#keys.byte, sequence })
    return joined(header, await key.seal(nonceOf(iv, header), header, body))
  }

  /** Takes ownership of a new secret, and uses it for all following records. */
  renew(secret: Uint8Array): void {
    const { generation } = this.#keys
    this.#replace(new EpochKeys(secret, generation + 1, 0))
  }

  erase(): void {
    this.#keys.erase()
  }

  async #stepIfDue(nowMs: number): Promise<void> {
    this.#sinceMs ??= nowMs

    if (this.#records >= STEP_RECORDS || nowMs - this.#sinceMs >= STEP_MS) {
      this.#replace(await this.#keys.next(this.#suite.hash))
      this.#sinceMs = nowMs
    }

    this.#records++
  }

  #replace(keys: EpochKeys): void {
    this.#keys.erase()
    this.#keys = keys
    this.#records = 0
    this.#sinceMs = undefined
  }
}

function joined(header: Uint8Array, sealed: Uint8Array): Uint8Array {
  const bytes = new Uint8Array(RECORD_FRONT_BYTES + header.length + sealed.length)
  bytes.set(header, RECORD_FRONT_BYTES)
  bytes.set(sealed, RECORD_FRONT_BYTES + header.length)

  return bytes.subarray(RECORD_FRONT_BYTES)
}
