// Holds a document's *pending* updates: the Yjs updates that this device has not yet seen in the
// edge's log. Each is stored under a key of its own, so that it survives a reload.
//
// An update stays pending until the log contains it, no matter which client has appended it. This
// single rule covers offline edits, key rotation, and an edge that has lost its data.

import { LIVE_BYTES_MAX } from '../../protocol/documents/limits.ts'
import { isInNextEntry } from '../../protocol/documents/waiting-edit.ts'
import { Coverage } from './coverage.ts'
import { mergeBatch, type PendingUpdate } from './pending-updates.ts'
import type { WriteBuffer } from './write-buffer.ts'

/**
 * Every keystroke adds an update. We merge the small ones this often, so that a document still
 * opens quickly after a month offline.
 */
const MERGE_EVERY_UPDATES = 256
const SMALL_UPDATE_BYTES = LIVE_BYTES_MAX

export interface UpdateOrigin {
  /** When the edge relayed the edit to the other clients. Undefined if they have not seen it. */
  readonly sentLiveAtMs?: number | undefined
  /** For another client's edit, when we stop waiting for its author and append it ourselves. */
  readonly adoptAtMs?: number | undefined
  /** True only if we know that the edit is not from one of this device's tabs. */
  readonly isFromOtherDevice?: boolean | undefined
}

export class PendingSet {
  readonly #writes: WriteBuffer
  readonly #keyPrefix: string
  readonly #isLogged: (coverage: Coverage) => boolean
  readonly #byKey = new Map<string, PendingUpdate>()
  /** The keys of the updates that other devices have sent since this one's latest edit. */
  readonly #unrelatedKeys = new Set<string>()
  #addedCount = 0

  /**
   * `keyPrefix` must be unique to this tab. `isLogged` is given the ids of an update's insertions
   * and deletions, and returns true if the log has them all.
   */
  constructor(writes: WriteBuffer, keyPrefix: string, isLogged: (coverage: Coverage) => boolean) {
    this.#writes = writes
    this.#keyPrefix = keyPrefix
    this.#isLogged = isLogged
  }

  /** The updates by their storage key, oldest first. */
  get byKey(): ReadonlyMap<string, PendingUpdate> {
    return this.#byKey
  }

  /** True if this device's edits are pending, or earlier ones, on which they may depend. */
  get hasOwnWork(): boolean {
    return this.#byKey.size > this.#unrelatedKeys.size
  }

  get bytes(): number {
    return [...this.#byKey.values()].reduce((sum, { update }) => sum + update.length, 0)
  }

  /** Adds an update, unless it is malformed or the log already contains it. */
  add(update: Uint8Array, { isFromOtherDevice, ...times }: UpdateOrigin): void {
    const coverage = Coverage.fromUpdate(update)
    if (coverage === undefined || this.#isLogged(coverage)) {
      return
    }

    const isOwn = times.adoptAtMs === undefined
    const key = this.#store({ update, coverage, ...times, isOwn })

    if (isFromOtherDevice) {
      this.#unrelatedKeys.add(key)
    } else {
      this.countAllAsOwnWork()
    }

    if (this.#addedCount % MERGE_EVERY_UPDATES === 0) {
      this.#mergeSmallUpdates()
    }
  }

  /** Call this when this device has made an edit, which may depend on any pending update. */
  countAllAsOwnWork(): void {
    this.#unrelatedKeys.clear()
  }

  /** Takes up an update from storage. Its author is not stored, so we treat it as our own. */
  restore(key: string, update: Uint8Array): void {
    const coverage = Coverage.fromUpdate(update)
    if (coverage === undefined || this.#isLogged(coverage)) {
      this.#writes.set(key, undefined)
    } else {
      this.#byKey.set(key, { update, coverage, isOwn: true })
    }
  }

  deleteLogged(): void {
    this.deleteWhere(({ coverage }) => this.#isLogged(coverage))
  }

  deleteWhere(condition: (pending: PendingUpdate) => boolean): void {
    for (const [key, pending] of this.#byKey) {
      if (condition(pending)) {
        this.#byKey.delete(key)
        this.#unrelatedKeys.delete(key)
        this.#writes.set(key, undefined)
      }
    }
  }

  /** Forgets all updates, without deleting them from storage. */
  forgetAll(): void {
    this.#byKey.clear()
    this.#unrelatedKeys.clear()
  }

  /** Returns the update's key. */
  #store(pending: PendingUpdate): string {
    const key = this.#keyPrefix + this.#addedCount
    this.#addedCount++

    this.#byKey.set(key, pending)
    this.#writes.set(key, pending.update)
    return key
  }

  /** Merges only updates that we are going to append together anyway. */
  #mergeSmallUpdates(): void {
    const isMergeable = (pending: PendingUpdate) =>
      isInNextEntry(pending) && pending.update.length < SMALL_UPDATE_BYTES

    const parts = [...this.#byKey.values()].filter(isMergeable)
    const isWorthwhile = parts.length >= MERGE_EVERY_UPDATES / 2
    const update = isWorthwhile ? mergeBatch(parts) : undefined
    const coverage = update && Coverage.fromUpdate(update)
    if (update === undefined || coverage === undefined) {
      return
    }

    // The other clients have seen the merged update only if they have seen all of its parts.
    const sentTimes = parts.flatMap((part) => part.sentLiveAtMs ?? [])
    const wereAllSent = sentTimes.length === parts.length
    const sentLiveAtMs = wereAllSent ? Math.min(...sentTimes) : undefined

    this.deleteWhere(isMergeable)
    this.#store({ update, coverage, sentLiveAtMs, isOwn: parts.some((part) => part.isOwn) })
  }
}
