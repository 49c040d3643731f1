// Limits how much of other people's content a writer appends to a document's log in a day. Each
// entry counts against its writer's storage budget, so others could otherwise use that up.
//
// - We *carry* other writers' edits along with ours, to save them an entry of their own.
// - We *adopt* an edit that its author has failed to append.
// - We *repair* a snapshot of the log from which a dishonest writer has left content out, by
//   appending that content again. It can be the whole document.
//
// All three allowances are renewed together, by the first call of `mayAdopt` or `recordOmission`
// after a day has passed.

import { DAY_MS, MIB } from '../core/base/units.ts'
import { ADOPTED_PER_DAY } from './limits.ts'

const CARRIED_BYTES_PER_DAY = 4 * MIB
const REPAIRED_BYTES_PER_DAY = 4 * MIB

export class DailyAllowances {
  /** How much of each allowance has been used. */
  #today = newDay(0)
  #repairsPausedUntilMs = 0
  /** The number of key rotations that we have seen. */
  #epoch = 0

  // ---- carrying

  get mayCarry(): boolean {
    return this.#today.carriedBytes < CARRIED_BYTES_PER_DAY
  }

  recordCarried(bytes: number): void {
    this.#today.carriedBytes += bytes
  }

  // ---- adopting, which is limited both in entries and in bytes

  get hasAdoptionEntriesLeft(): boolean {
    return this.#today.adoptedEntries < ADOPTED_PER_DAY.entries
  }

  mayAdopt(bytes: number, nowMs: number): boolean {
    this.#startDayIfDue(nowMs)
    return this.#today.adoptedBytes + bytes <= ADOPTED_PER_DAY.bytes
  }

  /** Call this for each entry that contains adopted edits. */
  recordAdopted(bytes: number): void {
    this.#today.adoptedBytes += bytes
    this.#today.adoptedEntries += 1
  }

  // ---- repairing

  /** A repair is part of our next entry, so the writer appends nothing at all until this time. */
  get repairsPausedUntilMs(): number {
    return this.#repairsPausedUntilMs
  }

  isRepairPaused(nowMs: number): boolean {
    return nowMs < this.#repairsPausedUntilMs
  }

  /**
   * Call this when a snapshot has left out `bytes` of content. It counts their repair against the
   * allowance, and pauses repairs for the rest of the day if that was already used up.
   */
  recordOmission(bytes: number, nowMs: number): void {
    this.#startDayIfDue(nowMs)

    // We check before we count, so that even a repair larger than the whole allowance is possible.
    if (this.#today.repairedBytes >= REPAIRED_BYTES_PER_DAY) {
      this.#repairsPausedUntilMs = this.#today.sinceMs + DAY_MS
    }

    this.#today.repairedBytes += bytes
  }

  /**
   * The document's epoch increases when its key is replaced to shut a member out. That member may
   * be the author of the incomplete snapshots, so we allow repairs again.
   */
  setEpoch(epoch: number): void {
    if (epoch > this.#epoch) {
      this.#epoch = epoch
      this.#repairsPausedUntilMs = 0
      this.#today.repairedBytes = 0
    }
  }

  #startDayIfDue(nowMs: number): void {
    if (nowMs >= this.#today.sinceMs + DAY_MS) {
      this.#today = newDay(nowMs)
    }
  }
}

function newDay(sinceMs: number) {
  return { sinceMs, adoptedBytes: 0, adoptedEntries: 0, carriedBytes: 0, repairedBytes: 0 }
}
