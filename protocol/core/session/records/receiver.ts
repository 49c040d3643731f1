// Decrypts records. It finds the keys for each record's epoch, checks its sequence number, and
// retains old keys for records that are still in flight. No state changes until a record has been
// authenticated.

import type { Suite } from '../../crypto/suite.ts'
import { type Dropped, dropped } from '../handshake/session.ts'
import { EPOCHS_BEHIND_MAX, EpochKeys, STEPS_AHEAD_MAX } from './epoch.ts'
import { HEADER_BYTES, type Header, nonceOf, type RecordType, readHeader } from './layout.ts'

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

interface Old {
  readonly keys: EpochKeys
  readonly untilMs: number
}

/**
 * Keys that may decrypt a record. `chain` holds the keys that were derived by ratcheting forward
 * from keys that we already have. It is empty if no ratchet step was needed. `after` is set if the
 * chain starts from a generation that has been replaced.
 */
interface Candidate {
  readonly keys: EpochKeys
  readonly chain: readonly EpochKeys[]
  readonly after?: Old
}

export class RecordReceiver {
  readonly #suite: Suite
  readonly #next = new Map<number, number>()
  readonly #windows = new Map<number, ReplayWindow>()
  #keys: EpochKeys
  #old: readonly Old[] = []
  #fresh: EpochKeys | undefined

  constructor(suite: Suite, secret: Uint8Array) {
    this.#suite = suite
    this.#keys = new EpochKeys(secret, 0, 0)
  }

  /** True if we have a new secret that the peer has not used yet. */
  get awaiting(): boolean {
    return this.#fresh !== undefined
  }

  /** When the next set of old keys is due to be erased. */
  get wakeAtMs(): number | undefined {
    return this.#old.length === 0 ? undefined : Math.min(...this.#old.map(({ untilMs }) => untilMs))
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

    if (ordered && header.sequence !== (this.#next.get(channel) ?? 0)) {
      return dropped('out-of-order')
    }

    const candidate = await this.#find(header.epoch)
    if (candidate === undefined) {
      return dropped('epoch')
    }

    const { key, iv } = await candidate.keys.channel(this.#suite, channel)
    const front = record.subarray(0, HEADER_BYTES)
    const body = await key.open(nonceOf(iv, front), front, record.subarray(HEADER_BYTES))
    if (body === undefined) {
      for (const keys of candidate.chain) {
        if (keys !== this.#fresh) {
          keys.erase()
        }
      }

      return dropped('unopened')
    }

    const renewed = candidate.keys.generation > this.#keys.generation
    if (candidate.after === undefined) {
      this.#move(candidate.chain, nowMs)
    } else {
      this.#remember(candidate.chain, candidate.after)
    }

    if (!this.#isNew(channel, ordered, header)) {
      return dropped('replayed')
    }

    return { kind: 'opened', type: header.type, body, renewed }
  }

  /** Takes ownership of a new secret, which the peer may use from now on. */
  renew(secret: Uint8Array): void {
    this.#fresh = new EpochKeys(secret, this.#keys.generation + 1, 0)
  }

  sweep(nowMs: number): void {
    for (const { keys, untilMs } of this.#old) {
      if (nowMs >= untilMs) {
        keys.erase()
      }
    }

    this.#old = this.#old.filter(({ untilMs }) => nowMs < untilMs)
  }

  erase(): void {
    for (const keys of [this.#keys, this.#fresh, ...this.#old.map(({ keys }) => keys)]) {
      keys?.erase()
    }

    this.#old = []
    this.#fresh = undefined
  }

  async #find(byte: number): Promise<Candidate | undefined> {
    const had = [this.#keys, ...this.#old.map(({ keys }) => keys)].find(
      (keys) => keys.byte === byte,
    )
    if (had !== undefined) {
      return { keys: had, chain: [] }
    }

    const ahead = this.#keys.stepsTo(byte)
    if (ahead !== undefined) {
      return ahead > STEPS_AHEAD_MAX ? undefined : this.#walk(this.#keys, ahead, [])
    }

    const beyond = this.#fresh?.stepsTo(byte)
    if (this.#fresh !== undefined && beyond !== undefined && beyond <= STEPS_AHEAD_MAX) {
      return this.#walk(this.#fresh, beyond, [this.#fresh])
    }

    return this.#findLate(byte)
  }

  /**
   * Finds the keys for a late record of the previous generation. One channel may deliver records
   * with the new keys while another still delivers older ones.
   */
  async #findLate(byte: number): Promise<Candidate | undefined> {
    const after = this.#old.find(({ keys }) => keys.stepsTo(byte) !== undefined)
    if (after === undefined || after.keys.generation === this.#keys.generation) {
      return undefined
    }

    const steps = after.keys.stepsTo(byte) ?? 0
    return steps > STEPS_AHEAD_MAX
      ? undefined
      : { ...(await this.#walk(after.keys, steps, [])), after }
  }

  async #walk(from: EpochKeys, steps: number, first: readonly EpochKeys[]): Promise<Candidate> {
    const chain = [...first]
    let keys = from

    for (let step = 0; step < steps; step++) {
      keys = await keys.next(this.#suite.hash)
      chain.push(keys)
    }

    return { keys, chain }
  }

  /** Advances to the last keys of the chain, and retires all earlier ones. */
  #move(chain: readonly EpochKeys[], nowMs: number): void {
    const latest = chain.at(-1)
    if (latest === undefined) {
      return
    }

    const passed = [...chain.slice(0, -1).reverse(), this.#keys]
    const old = [...passed.map((keys) => ({ keys, untilMs: nowMs + OLD_EPOCH_MS })), ...this.#old]
    this.#keep(old)

    if (latest.generation > this.#keys.generation) {
      this.#fresh = undefined
    }

    this.#keys = latest
  }

  /**
   * Stores the keys that were derived for a late record of an old generation. They expire together
   * with the keys that they were derived from.
   */
  #remember(chain: readonly EpochKeys[], after: Old): void {
    const at = this.#old.indexOf(after)
    const late = chain.map((keys) => ({ keys, untilMs: after.untilMs })).reverse()
    this.#keep([...this.#old.slice(0, at), ...late, ...this.#old.slice(at)])
  }

  /** Retains only as many old keys as a record header can distinguish, and erases the rest. */
  #keep(old: readonly Old[]): void {
    for (const { keys } of old.slice(EPOCHS_BEHIND_MAX)) {
      keys.erase()
    }

    this.#old = old.slice(0, EPOCHS_BEHIND_MAX)
  }

  #isNew(channel: number, ordered: boolean, { sequence }: Header): boolean {
    if (ordered) {
      this.#next.set(channel, sequence + 1)
      return true
    }

    const window = this.#windows.get(channel) ?? new ReplayWindow()
    this.#windows.set(channel, window)
    return window.take(sequence)
  }
}

/**
 * The size of the replay window. Relays and data channels reorder records by far fewer positions
 * than this, so a record older than the window counts as lost.
 */
export const WINDOW = 1024
const WORD = 32

/**
 * A sliding window over sequence numbers: the highest number seen, and a bitmap of the numbers just
 * below it.
 */
export class ReplayWindow {
  readonly #bits = new Uint32Array(WINDOW / WORD)
  #highest = -1

  /**
   * Returns true the first time that it sees a number. Call it only after the record has been
   * authenticated.
   */
  take(sequence: number): boolean {
    if (sequence <= this.#highest - WINDOW) {
      return false
    }

    this.#advance(sequence)
    const word = Math.floor(sequence / WORD) % this.#bits.length
    const bit = 1 << (sequence % WORD)
    const had = this.#bits[word] ?? 0
    if ((had & bit) !== 0) {
      return false
    }

    this.#bits[word] = had | bit
    return true
  }

  /** Slides the window forward, clearing the bits that the new numbers reuse. */
  #advance(sequence: number): void {
    if (sequence <= this.#highest) {
      return
    }

    const from = sequence - this.#highest > WINDOW ? sequence - WINDOW + 1 : this.#highest + 1
    for (let passed = from; passed <= sequence; passed++) {
      const word = Math.floor(passed / WORD) % this.#bits.length
      this.#bits[word] = (this.#bits[word] ?? 0) & ~(1 << (passed % WORD))
    }

    this.#highest = sequence
  }
}
