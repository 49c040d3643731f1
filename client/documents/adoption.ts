// Limits how much of this client's storage budget other writers' edits can consume.
//
// If an author does not append its live edit to the log in time, another writer that has applied
// the edit appends it instead. We call this adopting the edit. It is necessary because the
// adopter's own edits may depend on that edit. The adopter pays for that entry from its storage
// budget, while the live edit cost its author nothing. So each open document has a daily allowance.
// Once the allowance of bytes is used up, other writers' edits are only applied when they arrive
// through the log. Once the allowance of entries is used up, adopted edits are appended in batches.

import { DAY_MS } from '../../protocol/core/base/units.ts'
import { ADOPT_BATCH_MS, ADOPT_DELAY_MS, ADOPTED_PER_DAY } from '../../protocol/documents/limits.ts'
import type { DeviceLog } from './device-log.ts'

export class Adoption {
  readonly #device: DeviceLog
  readonly #delayMs: number
  #used = { sinceMs: 0, bytes: 0, entries: 0 }

  /**
   * `random` is a number from 0 to 1 that adds jitter, so that two writers rarely adopt the same
   * edit.
   */
  constructor(device: DeviceLog, random: number) {
    this.#device = device
    this.#delayMs = ADOPT_DELAY_MS * (1 + random)
  }

  /**
   * Returns true if the allowance covers this update and all others that may still have to be
   * adopted.
   */
  canAfford(update: Uint8Array, nowMs: number): boolean {
    if (nowMs >= this.#used.sinceMs + DAY_MS) this.#used = { sinceMs: nowMs, bytes: 0, entries: 0 }
    let bytes = this.#used.bytes + update.length
    for (const pending of this.#device.pending.values())
      if (pending.dueAtMs > 0) bytes += pending.update.length
    return bytes <= ADOPTED_PER_DAY.bytes
  }

  /** Returns when to adopt an edit that arrives now. */
  dueAtMs(nowMs: number): number {
    const periodMs = this.#used.entries < ADOPTED_PER_DAY.entries ? 1 : ADOPT_BATCH_MS
    return Math.ceil(nowMs / periodMs) * periodMs + this.#delayMs
  }

  /**
   * Includes the edits that are due by `dueByMs` in the next append, and returns their total size.
   */
  adopt(dueByMs: number): number {
    let bytes = 0
    for (const pending of this.#device.pending.values()) {
      if (pending.dueAtMs === 0 || pending.dueAtMs > dueByMs) continue
      pending.dueAtMs = 0
      bytes += pending.update.length
    }
    return bytes
  }

  /** Like `adopt`, but also counts the edits against the allowance. */
  adoptAndCount(dueByMs: number): void {
    const bytes = this.adopt(dueByMs)
    this.#used.bytes += bytes
    if (bytes > 0) this.#used.entries++
  }
}
