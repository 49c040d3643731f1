// Decrypts records. It finds the keys for each record's epoch, checks its sequence number, and
// retains old keys for records that are still in flight. No state changes until a record has been
// authenticated.
//
// An *epoch* is the lifetime of one set of keys. Each key update starts a new *generation* of
// epochs, and within a generation the sender ratchets forward in *steps*. See epoch.ts.

import type { Suite } from '../../crypto/suite.ts'
import { type Dropped, dropped } from '../handshake/session.ts'
import { EPOCHS_BEHIND_MAX, EpochKeys, STEPS_AHEAD_MAX } from './epoch.ts'
import { HEADER_BYTES, type Header, type RecordType, readHeader, recordNonce } from './layout.ts'
import { ReplayWindow } from './replay-window.ts'

/**
 * Old keys are erased after this time, which is longer than a record can be in flight on any path.
 */
export const OLD_EPOCH_MS = 30_000

export interface OpenedRecord {
  readonly kind: 'opened'
  readonly type: RecordType
  readonly body: Uint8Array
  /**
   * True for the first record with a new secret. Such a record proves that the peer has derived the
   * secret too.
   */
  readonly renewed: boolean
}

interface RetiredKeys {
  readonly keys: EpochKeys
  readonly untilMs: number
}

/** Keys that may decrypt a record. We adopt them only if they do. */
interface Candidate {
  readonly keys: EpochKeys
  /** The epochs that lead to `keys`, including it. Empty if those are current or retired keys. */
  readonly chain: readonly EpochKeys[]
  /** Set if the chain was derived from the keys of a generation that has been replaced. */
  readonly derivedFrom?: RetiredKeys
}

export class RecordReceiver {
  readonly #suite: Suite
  /** The sequence number that each ordered channel expects next. */
  readonly #nextSequences = new Map<number, number>()
  /** The sequence numbers that each unordered channel has seen. */
  readonly #windows = new Map<number, ReplayWindow>()
  #keys: EpochKeys
  /** Newest first. */
  #retired: readonly RetiredKeys[] = []
  /** The first keys of the next generation, until the peer uses that generation. */
  #upcoming: EpochKeys | undefined

  constructor(suite: Suite, secret: Uint8Array) {
    this.#suite = suite
    this.#keys = new EpochKeys(secret, 0, 0)
  }

  /** True if we have a new secret that the peer has not used yet. */
  get hasUnusedSecret(): boolean {
    return this.#upcoming !== undefined
  }

  /** When the next set of old keys is due to be erased. */
  get wakeAtMs(): number | undefined {
    if (this.#retired.length === 0) {
      return undefined
    }

    return Math.min(...this.#retired.map(({ untilMs }) => untilMs))
  }

  /** Calls must not overlap. Invalid input results in a drop, never in a rejection. */
  async open(
    channel: number,
    ordered: boolean,
    record: Uint8Array,
    nowMs: number,
  ): Promise<OpenedRecord | Dropped> {
    this.sweep(nowMs)

    const header = readHeader(record)
    if (header === undefined) {
      return dropped('malformed')
    }

    if (ordered && header.sequence !== (this.#nextSequences.get(channel) ?? 0)) {
      return dropped('out-of-order')
    }

    const candidate = await this.#findKeys(header.epoch)
    if (candidate === undefined) {
      return dropped('epoch')
    }

    const { key, iv } = await candidate.keys.channel(this.#suite, channel)
    const headerBytes = record.subarray(0, HEADER_BYTES)
    const body = await key.open(
      recordNonce(iv, headerBytes),
      headerBytes,
      record.subarray(HEADER_BYTES),
    )
    if (body === undefined) {
      this.#discard(candidate)
      return dropped('unopened')
    }

    // The record is authentic, so we can now keep the keys that we derived for it.
    const renewed = candidate.keys.generation > this.#keys.generation
    if (candidate.derivedFrom === undefined) {
      this.#advance(candidate.chain, nowMs)
    } else {
      this.#retainLateKeys(candidate.chain, candidate.derivedFrom)
    }

    if (!this.#markReceived(channel, ordered, header)) {
      return dropped('replayed')
    }

    return { kind: 'opened', type: header.type, body, renewed }
  }

  /** Takes ownership of a new secret, which the peer may use from now on. */
  renew(secret: Uint8Array): void {
    this.#upcoming = new EpochKeys(secret, this.#keys.generation + 1, 0)
  }

  /** Erases the retired keys that have expired. */
  sweep(nowMs: number): void {
    for (const { keys, untilMs } of this.#retired) {
      if (nowMs >= untilMs) {
        keys.erase()
      }
    }

    this.#retired = this.#retired.filter(({ untilMs }) => nowMs < untilMs)
  }

  erase(): void {
    this.#keys.erase()
    this.#upcoming?.erase()
    for (const { keys } of this.#retired) {
      keys.erase()
    }

    this.#retired = []
    this.#upcoming = undefined
  }

  // ---- finding a record's keys ------------------------------------------------------------------

  async #findKeys(epochByte: number): Promise<Candidate | undefined> {
    const allKeys = [this.#keys, ...this.#retired.map(({ keys }) => keys)]
    const existing = allKeys.find((keys) => keys.byte === epochByte)
    if (existing !== undefined) {
      return { keys: existing, chain: [] }
    }

    // The sender may have ratcheted forward within the current generation.
    const stepsAhead = this.#keys.stepsTo(epochByte)
    if (stepsAhead !== undefined) {
      return stepsAhead > STEPS_AHEAD_MAX ? undefined : this.#ratchet(this.#keys, stepsAhead, [])
    }

    // Or it may have moved on to the next generation.
    const upcoming = this.#upcoming
    const upcomingSteps = upcoming?.stepsTo(epochByte)
    if (upcoming !== undefined && upcomingSteps !== undefined && upcomingSteps <= STEPS_AHEAD_MAX) {
      return this.#ratchet(upcoming, upcomingSteps, [upcoming])
    }

    return this.#findLateKeys(epochByte)
  }

  /**
   * Finds the keys for a late record of the previous generation. One channel may deliver records
   * with the new keys while another still delivers older ones.
   */
  async #findLateKeys(epochByte: number): Promise<Candidate | undefined> {
    // The list is ordered newest first, so this is the last step that we reached in that
    // generation.
    const retired = this.#retired.find(({ keys }) => keys.stepsTo(epochByte) !== undefined)
    if (retired === undefined || retired.keys.generation === this.#keys.generation) {
      return undefined
    }

    const steps = retired.keys.stepsTo(epochByte) ?? 0
    if (steps > STEPS_AHEAD_MAX) {
      return undefined
    }

    const { keys, chain } = await this.#ratchet(retired.keys, steps, [])
    return { keys, chain, derivedFrom: retired }
  }

  /** Derives the keys that are `steps` ahead of `from`. The resulting chain begins with `start`. */
  async #ratchet(from: EpochKeys, steps: number, start: readonly EpochKeys[]): Promise<Candidate> {
    const chain = [...start]
    let keys = from

    for (let step = 0; step < steps; step++) {
      keys = await keys.next(this.#suite.hash)
      chain.push(keys)
    }

    return { keys, chain }
  }

  // ---- updating the state -----------------------------------------------------------------------

  /** Erases the keys that were derived for a record which turned out to be invalid. */
  #discard({ chain }: Candidate): void {
    for (const keys of chain) {
      if (keys !== this.#upcoming) {
        keys.erase()
      }
    }
  }

  /** Advances to the last keys of the chain, and retires all earlier ones. */
  #advance(chain: readonly EpochKeys[], nowMs: number): void {
    const latest = chain.at(-1)
    if (latest === undefined) {
      return
    }

    const skipped = chain.slice(0, -1).reverse()
    const untilMs = nowMs + OLD_EPOCH_MS
    const newlyRetired = [...skipped, this.#keys].map((keys) => ({ keys, untilMs }))
    this.#setRetired([...newlyRetired, ...this.#retired])

    if (latest.generation > this.#keys.generation) {
      this.#upcoming = undefined
    }
    this.#keys = latest
  }

  /**
   * Stores the keys that were derived for a late record of an old generation. They expire together
   * with the keys that they were derived from.
   */
  #retainLateKeys(chain: readonly EpochKeys[], derivedFrom: RetiredKeys): void {
    const late = chain.map((keys) => ({ keys, untilMs: derivedFrom.untilMs })).reverse()
    const index = this.#retired.indexOf(derivedFrom)
    this.#setRetired([...this.#retired.slice(0, index), ...late, ...this.#retired.slice(index)])
  }

  /** Retains only as many old keys as a record header can distinguish, and erases the rest. */
  #setRetired(retired: readonly RetiredKeys[]): void {
    for (const { keys } of retired.slice(EPOCHS_BEHIND_MAX)) {
      keys.erase()
    }

    this.#retired = retired.slice(0, EPOCHS_BEHIND_MAX)
  }

  /** Returns false if the channel has already received a record with this sequence number. */
  #markReceived(channel: number, ordered: boolean, { sequence }: Header): boolean {
    if (ordered) {
      this.#nextSequences.set(channel, sequence + 1)
      return true
    }

    const window = this.#windows.get(channel) ?? new ReplayWindow()
    this.#windows.set(channel, window)
    return window.markSeen(sequence)
  }
}
