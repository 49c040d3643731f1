// Decrypts records. It finds the keys for each record's epoch, checks its sequence number, and
// retains old keys for records that are still in flight. No state changes until a record has been
// authenticated.
//
// An *epoch* is the lifetime of one set of keys. Each key update starts a new *generation* of
// epochs, and within a generation the sender ratchets forward in *steps*. A record names its epoch
// in one byte, which has the lowest four bits of the generation and of the step.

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
   * True for the first record of a new generation, which proves that the peer has derived its
   * secret too.
   */
  readonly startsGeneration: boolean
}

interface RetiredKeys {
  readonly keys: EpochKeys
  readonly untilMs: number
}

/** Keys that may decrypt a record. */
interface CandidateKeys {
  readonly keys: EpochKeys
  /** The epochs that we have derived on the way to `keys`, which are erased if they fail. */
  readonly derived: readonly EpochKeys[]
  /** Stores the derived epochs, once the record has proved to be authentic. */
  keep?(): void
}

export class RecordReceiver {
  readonly #suite: Suite
  /** The sequence number that each ordered channel expects next. */
  readonly #nextSequences = new Map<number, number>()
  /** The sequence numbers that each unordered channel has seen. */
  readonly #windows = new Map<number, ReplayWindow>()
  #currentKeys: EpochKeys
  /** Newest first. */
  #retired: readonly RetiredKeys[] = []
  /** The first keys of the next generation, until the peer uses that generation. */
  #nextGeneration: EpochKeys | undefined

  constructor(suite: Suite, secret: Uint8Array) {
    this.#suite = suite
    this.#currentKeys = new EpochKeys(secret, 0, 0)
  }

  /** True from `addGeneration` until the peer has used that generation. */
  get hasNextGeneration(): boolean {
    return this.#nextGeneration !== undefined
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

    const candidate = await this.#findKeys(header.epoch, nowMs)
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
      for (const keys of candidate.derived) {
        keys.erase()
      }

      return dropped('unopened')
    }

    // The record is authentic, so we can now keep the keys that we derived for it.
    const startsGeneration = candidate.keys.generation > this.#currentKeys.generation
    candidate.keep?.()

    if (!this.#markReceived(channel, ordered, header)) {
      return dropped('replayed')
    }

    return { kind: 'opened', type: header.type, body, startsGeneration }
  }

  /** Takes ownership of the next generation's secret, which the peer may use from now on. */
  addGeneration(secret: Uint8Array): void {
    this.#nextGeneration = new EpochKeys(secret, this.#currentKeys.generation + 1, 0)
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
    this.#currentKeys.erase()
    this.#nextGeneration?.erase()
    for (const { keys } of this.#retired) {
      keys.erase()
    }

    this.#retired = []
    this.#nextGeneration = undefined
  }

  // ---- finding a record's keys ------------------------------------------------------------------

  async #findKeys(epochByte: number, nowMs: number): Promise<CandidateKeys | undefined> {
    const allKeys = [this.#currentKeys, ...this.#retired.map(({ keys }) => keys)]
    const known = allKeys.find((keys) => keys.byte === epochByte)
    if (known !== undefined) {
      return { keys: known, derived: [] }
    }

    // The sender may have ratcheted forward within the current generation. `stepsWithinGeneration`
    // returns undefined for an epoch of any other generation.
    if (this.#currentKeys.stepsWithinGeneration(epochByte) !== undefined) {
      return this.#ratchet(this.#currentKeys, epochByte, (derived) => this.#advance(derived, nowMs))
    }

    // Or it may have moved on to the next generation.
    const next = this.#nextGeneration
    if (next?.stepsWithinGeneration(epochByte) !== undefined) {
      return this.#ratchet(next, epochByte, (derived) => this.#advance([next, ...derived], nowMs))
    }

    // Or this is a late record of an earlier generation, since one channel may already deliver
    // records with new keys while another still delivers older ones. The list is ordered newest
    // first, so we find the last step that we reached in that generation.
    const retired = this.#retired.find(
      ({ keys }) => keys.stepsWithinGeneration(epochByte) !== undefined,
    )
    if (retired === undefined) {
      return undefined
    }

    return this.#ratchet(retired.keys, epochByte, (derived) =>
      this.#retainLateKeys(derived, retired),
    )
  }

  /**
   * Derives the keys of a later step than `from`. Returns undefined if it is too far ahead.
   * `storeDerived` is called later, and only if those keys decrypt the record.
   */
  async #ratchet(
    from: EpochKeys,
    epochByte: number,
    storeDerived: (derived: readonly EpochKeys[]) => void,
  ): Promise<CandidateKeys | undefined> {
    const steps = from.stepsWithinGeneration(epochByte)
    if (steps === undefined || steps > STEPS_AHEAD_MAX) {
      return undefined
    }

    const derived: EpochKeys[] = []
    let keys = from

    while (derived.length < steps) {
      keys = await keys.next(this.#suite.hash)
      derived.push(keys)
    }

    return { keys, derived, keep: () => storeDerived(derived) }
  }

  // ---- updating the state -----------------------------------------------------------------------

  /**
   * Advances to the last of these epochs, and retires the current one and all in between. The list
   * is never empty.
   */
  #advance(epochs: readonly EpochKeys[], nowMs: number): void {
    const [latest = this.#currentKeys, ...skipped] = epochs.toReversed()
    const untilMs = nowMs + OLD_EPOCH_MS
    const newlyRetired = [...skipped, this.#currentKeys].map((keys) => ({ keys, untilMs }))
    this.#setRetired([...newlyRetired, ...this.#retired])

    if (latest.generation > this.#currentKeys.generation) {
      this.#nextGeneration = undefined
    }
    this.#currentKeys = latest
  }

  /**
   * Stores the keys that were derived for a late record of an old generation. They expire together
   * with the keys that they were derived from.
   */
  #retainLateKeys(derived: readonly EpochKeys[], derivedFrom: RetiredKeys): void {
    const late = derived.map((keys) => ({ keys, untilMs: derivedFrom.untilMs })).reverse()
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
