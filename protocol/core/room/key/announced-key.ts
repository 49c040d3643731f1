// Fetches the key that another member has announced with a *record* in the room's log, and defends
// against members that announce keys which never come. epochs.ts decides which records count.
//
// Only the latest announcement matters. Until its key arrives, it passes through these stages:
//
// 1. Announced: there is no `#fetch` yet.
// 2. Expected: `#fetch` and `#waitingSinceMs` are set, and we hold off making a key of our own.
// 3. *Overdue*: the key has taken too long. `#waitingSinceMs` is cleared, but the fetch goes on.
// 4. The fetch times out, and we forget the announcement.
//
// A member is *distrusted*, which means that its records are ignored for a while, once we have
// waited a full timeout for keys that it has announced itself. Its waits add up until a key comes,
// so members gain nothing by taking turns, and nobody is blamed for another's missing key.
//
// All waits are multiplied by `slowdown`, which exceeds 1 on an overloaded device.

import { NEVER } from '../../base/units.ts'
import type { KeyChain } from './chain.ts'
import type { EpochRecord } from './crypto/frame-cipher.ts'
import { Fetch } from './fetch.ts'
import {
  ANNOUNCEMENT_TIMEOUT_MS,
  DISTRUST_MS,
  RESPONSE_TIME_MS,
  UNEXPECTED_EPOCH_RATE,
} from './limits.ts'
import type { MemberEntry, MemberTable, ObservedMember } from './members.ts'
import { isAfter } from './position.ts'
import { RateLimits } from './rate-limits.ts'

interface Announcement {
  readonly record: EpochRecord
  readonly announcer: ObservedMember
  /** True if we joined after the record was made, and so cannot get the very key that it names. */
  readonly isBeforeOurJoin: boolean
}

export class AnnouncedKey {
  readonly #members: MemberTable
  readonly #onOverdue: () => void
  /** Applies to the records of all members together. */
  readonly #limits = new RateLimits()
  #announcement: Announcement | undefined
  #fetch: Fetch | undefined
  /**
   * Since when we have been fetching, or `NEVER` (infinity). A new announcement continues the wait,
   * because a member could otherwise keep us waiting by announcing one key after another.
   */
  #waitingSinceMs = NEVER
  /** How long we have been fetching each announcer's keys in vain. */
  readonly #waitedMsByAnnouncer = new Map<ObservedMember, number>()
  /** Whose key we were fetching when `advance` last ran, and when that was. */
  #lastCheck: { readonly announcer: ObservedMember; readonly atMs: number } | undefined
  /** Whether we too saw a need for a new key when we last looked at an announcement. */
  #wasNewKeyNeeded = false

  constructor(members: MemberTable, onOverdue: () => void) {
    this.#members = members
    this.#onOverdue = onOverdue
  }

  get fetch(): Fetch | undefined {
    return this.#fetch
  }

  /** True while we are fetching a key that is not overdue. */
  get isExpectingKey(): boolean {
    return this.#fetch !== undefined && this.#waitingSinceMs !== NEVER
  }

  /** Replaces the announcement. The next `advance` starts to fetch its key. */
  set(announcement: Announcement): void {
    // We fetch few of the keys in a flood of needless records, so its author would hardly be blamed
    // for any waiting. We therefore add a fixed wait whenever a member replaces its own record.
    // The exception is a record that was needed, because an honest member announces one key after
    // another when many members leave.
    if (!this.#wasNewKeyNeeded && announcement.announcer === this.#announcement?.announcer) {
      this.#addWait(announcement.announcer, RESPONSE_TIME_MS)
    }

    this.#announcement = announcement
    this.#fetch = undefined
  }

  /** Begins the fetch and all waits again, because nobody could answer while we were offline. */
  restart(): void {
    this.#fetch = undefined
    this.#waitingSinceMs = NEVER
    this.#waitedMsByAnnouncer.clear()
    this.#lastCheck = undefined
  }

  clear(): void {
    this.#announcement = undefined
    this.restart()
  }

  /** True if the announced key belongs to this chain of keys. */
  matches(chain: KeyChain): boolean {
    if (this.#announcement === undefined) {
      return false
    }

    // If we joined after the record, we have only later keys of the chain. We then recognize it by
    // the key for members' presence, which the record names too and which never changes.
    const { record, isBeforeOurJoin } = this.#announcement
    return isBeforeOurJoin
      ? chain.presence.id === record.presenceId
      : chain.key(record.keyId) !== undefined
  }

  /** Starts the fetch, or checks on it. `isNeeded` is true if we too see a need for a new key. */
  advance(isNeeded: boolean, slowdown: number, nowMs: number): void {
    const announcement = this.#announcement
    if (announcement === undefined) {
      return
    }

    this.#wasNewKeyNeeded = isNeeded
    this.#blameLastAnnouncer(slowdown, nowMs)

    if (this.#fetch === undefined) {
      // Any member can append records, and each one makes the whole room fetch a key.
      const mayFetch = isNeeded || this.#limits.tryTake(UNEXPECTED_EPOCH_RATE, nowMs)
      if (!mayFetch) {
        return
      }

      this.#startFetch(announcement, nowMs)
    }

    this.#lastCheck = { announcer: announcement.announcer, atMs: nowMs }

    if (this.#overdueAtMs(slowdown) <= nowMs) {
      this.#waitingSinceMs = NEVER
      this.#onOverdue()
    }

    if (this.#fetchTimeoutAtMs(slowdown) <= nowMs) {
      this.clear()
    }
  }

  wakeAtMs(slowdown: number): number {
    return Math.min(this.#overdueAtMs(slowdown), this.#fetchTimeoutAtMs(slowdown))
  }

  #startFetch({ record, announcer, isBeforeOurJoin }: Announcement, nowMs: number): void {
    // The announcer made the key for its *founders*, the members that had joined by the log
    // position `record.seen`. Later members cannot have that key, so we do not ask them.
    const options = {
      wanted: record.keyId,
      source: announcer.entry.hash,
      shouldAsk: ({ joinedAt }: MemberEntry) => !isAfter(joinedAt, record.seen),
      position: record.seen,
      expectedFounders: isBeforeOurJoin ? undefined : this.#members.joinedBy(record.seen),
    }

    this.#fetch = new Fetch(options, nowMs)
    this.#waitingSinceMs = Math.min(this.#waitingSinceMs, nowMs)
  }

  /** Counts the time since the last check against the member whose key we were fetching then. */
  #blameLastAnnouncer(slowdown: number, nowMs: number): void {
    if (this.#lastCheck === undefined) {
      return
    }

    const { announcer, atMs } = this.#lastCheck
    const waitedMs = this.#addWait(announcer, nowMs - atMs)
    this.#lastCheck = undefined

    if (waitedMs >= ANNOUNCEMENT_TIMEOUT_MS * slowdown) {
      announcer.distrustedUntilMs = nowMs + DISTRUST_MS
    }
  }

  /** Returns the announcer's new total. */
  #addWait(announcer: ObservedMember, waitMs: number): number {
    const totalMs = (this.#waitedMsByAnnouncer.get(announcer) ?? 0) + waitMs
    this.#waitedMsByAnnouncer.set(announcer, totalMs)

    return totalMs
  }

  #overdueAtMs(slowdown: number): number {
    if (this.#fetch === undefined) {
      return NEVER
    }

    return this.#waitingSinceMs + ANNOUNCEMENT_TIMEOUT_MS * slowdown
  }

  #fetchTimeoutAtMs(slowdown: number): number {
    return this.#fetch?.failsAtMs(slowdown) ?? NEVER
  }
}
