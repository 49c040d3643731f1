// Decides when a writer appends an entry to the log, and whose edits that entry contains. Every
// entry costs a 3.3 kB signature and a row of storage, however little it contains.
//
// A writer batches its own edits for the log. While its user is *typing*, and the edits are safe on
// the device, a batch takes up to half a minute. The others see those edits live meanwhile.
//
// It also keeps the live edits of other writers until it sees them in the log. It *takes over*
// these edits, and appends them, in two cases:
//
// - Each entry *carries* everybody's edits. The author of the newest entry is the leader, and goes
//   on appending while it types. Other typists, and all writers of a crowded document, wait a
//   little longer than its period, so they find their edits in the log and have nothing to append.
//   If the leader stops or leaves them out, the first writer whose wait ends becomes the leader.
// - If an edit stays out of the log, for example because its author has crashed, any writer
//   *adopts* it, because its own edits may depend on it.
//
// A writer also *repairs* a checkpoint from which a dishonest writer has left content out, by
// appending that content again. Each entry counts against its writer's allowance, which others
// could use up in these three ways. So each has a daily allowance.

import { DAY_MS, KIB, MIB, NEVER } from '../../core/base/units.ts'
import { ADOPT_BATCH_MS, ADOPT_DELAY_MS, ADOPTED_PER_DAY, DOCUMENT_RETRY_MS } from './limits.ts'

/** Even an edit that is due waits this long, so that the next few can share its entry. */
export const APPEND_DELAY_MS = 300
/** A writer's edits within this period are batched into one entry. */
const APPEND_PERIOD_MS = 5_000
/** With fewer clients, sharing entries saves too little to justify the wait for a leader. */
const CROWD_CLIENTS_MIN = 4
/** The time that the leader's entry gets to reach the other writers. */
const LEADER_MARGIN_MS = 2_000
const LEADER_WAIT_MS = APPEND_PERIOD_MS + LEADER_MARGIN_MS
/** Writers wait up to this much longer, so that few of them replace a leader at the same time. */
const LEADER_JITTER_MS = 4_000
/** No leader can carry an edit that was never sent live, so it counts as having waited already. */
const LONG_AGO_MS = 0
/** As the deadline for `takeOverEdits`, this selects even the edits that are not overdue. */
const ALL_EDITS = Number.POSITIVE_INFINITY

/**
 * A user is typing while this many keystrokes lie within the window, which outlasts the pauses
 * between phrases. Edits that are closer than `apartMs` come from one action, and count once.
 */
const TYPING = { keystrokes: 5, windowMs: 15_000, apartMs: 100 } as const
/** The longest wait of a typist's edit. With its way to the edge, that makes 30 seconds. */
const TYPING_PERIOD_MS = 29_000
/** How much longer that is than any other edit's wait. */
const TYPING_EXTRA_MS = TYPING_PERIOD_MS - APPEND_PERIOD_MS
/** A larger batch gets no extra time, because a newcomer must get all of it in one live frame. */
const TYPING_BYTES_MAX = 16 * KIB
/** Every edit is only in memory until its commit ends. After this long, we stop relying on that. */
const COMMIT_WAIT_MS = 1_000

const CARRIED_BYTES_PER_DAY = 4 * MIB
const REPAIRED_BYTES_PER_DAY = 4 * MIB

/** A pending edit, as far as the schedule is concerned. */
export interface WaitingEdit {
  readonly update: Uint8Array

  /** When the edit was relayed to the other clients. Undefined if they have not seen it. */
  readonly sentLiveAtMs?: number | undefined

  /** Set while we leave another writer's edit to its author, until this time. */
  adoptAtMs?: number | undefined
}

/** True for the writer's own edits, and for those that it has taken over. */
export function isInNextEntry({ adoptAtMs }: WaitingEdit): boolean {
  return adoptAtMs === undefined
}

export class AppendSchedule {
  /** The edits that are not in the log yet: ours, and the live edits of other writers. */
  readonly #edits: ReadonlySet<WaitingEdit>
  readonly #jitter: number
  #isCrowded = false
  #isLeader = false
  /** When the log last got an entry from anybody, and from us. */
  #newestEntryAtMs = Number.NEGATIVE_INFINITY
  #ownEntryAtMs = Number.NEGATIVE_INFINITY
  /** The times of the user's last few keystrokes, the latest first. */
  #keystrokesAtMs: number[] = []
  #inMemorySinceMs = NEVER
  /** No entry is due before this time, because of our last append. */
  #pausedUntilMs = 0
  /** How much of each allowance has been used. They are renewed together, by `#startDayIfDue`. */
  #today = newDay(0)
  /** A repair is part of our next entry, so we append nothing at all until this time. */
  #repairsPausedUntilMs = 0
  #epoch = 0

  /** `jitter` is a random number from 0 to 1, which keeps writers from acting at the same time. */
  constructor(edits: ReadonlySet<WaitingEdit>, jitter: number) {
    this.#edits = edits
    this.#jitter = jitter
  }

  /** Call this whenever the number of other connected clients changes. */
  setOtherClientCount(count: number): void {
    this.#isCrowded = count + 1 >= CROWD_CLIENTS_MIN
  }

  /** The user has made an edit, which the device is going to store. */
  recordKeystroke(nowMs: number): void {
    const [latestAtMs] = this.#keystrokesAtMs
    if (latestAtMs === undefined || nowMs >= latestAtMs + TYPING.apartMs) {
      this.#keystrokesAtMs = [nowMs, ...this.#keystrokesAtMs].slice(0, TYPING.keystrokes)
    }
  }

  /** Says whether any of the user's work is only in memory. */
  setInMemory(isInMemory: boolean, nowMs: number): void {
    this.#inMemorySinceMs = isInMemory ? Math.min(this.#inMemorySinceMs, nowMs) : NEVER
  }

  /**
   * Returns when the next entry is due, or `NEVER`. With `needsOwnEntry`, our edits wait neither
   * for a leader nor for further keystrokes.
   */
  nextAppendAtMs({ needsOwnEntry }: { needsOwnEntry: boolean }): number {
    const backlog = summarize(this.#edits)
    const { oldestSentAtMs, firstAdoptionAtMs } = backlog

    const waitsUntilMs = needsOwnEntry
      ? LONG_AGO_MS
      : Math.max(this.#waitsForLeaderUntilMs(backlog), this.#waitsForTypingUntilMs(backlog))
    const dueAtMs = Math.min(Math.max(oldestSentAtMs, waitsUntilMs), firstAdoptionAtMs)

    return Math.max(dueAtMs, this.#pausedUntilMs, this.#repairsPausedUntilMs)
  }

  /** In a crowd, we wait for a leader that appends in every period, but not for a slower one. */
  #waitsForLeaderUntilMs({ oldestSentAtMs }: Backlog): number {
    if (!this.#isCrowded || this.#isLeader) {
      return LONG_AGO_MS
    }

    return Math.min(oldestSentAtMs, this.#newestEntryAtMs) + LEADER_WAIT_MS + this.#followerJitterMs
  }

  #waitsForTypingUntilMs(backlog: Backlog): number {
    // Only the leader counts the edits of others, or all typists would reach the limit at once.
    const bytes = backlog.ownBytes + (this.#isLeader ? backlog.othersBytes : 0)
    const earliestKeystrokeAtMs = this.#keystrokesAtMs[TYPING.keystrokes - 1]
    if (earliestKeystrokeAtMs === undefined || bytes > TYPING_BYTES_MAX) {
      return LONG_AGO_MS
    }

    // Someone who has stopped may be about to quit, so their last edit is as prompt as any other.
    return Math.min(
      (this.#keystrokesAtMs[0] as number) + APPEND_PERIOD_MS,
      earliestKeystrokeAtMs + TYPING.windowMs,
      this.#inMemorySinceMs + COMMIT_WAIT_MS,
      this.#typingPeriodEndMs(backlog),
    )
  }

  /** The waits of all typists must end within the period, and the leader's must end first. */
  #typingPeriodEndMs({ oldestSentAtMs, othersBytes }: Backlog): number {
    const followerWaitMs = TYPING_PERIOD_MS - LEADER_JITTER_MS
    if (!this.#isLeader) {
      return Math.max(oldestSentAtMs, this.#ownEntryAtMs) + followerWaitMs + this.#followerJitterMs
    }

    const periodMs = othersBytes > 0 ? followerWaitMs - LEADER_MARGIN_MS : TYPING_PERIOD_MS
    return this.#ownEntryAtMs + periodMs
  }

  /** A writer that may carry nothing more today waits longest, so that another takes the lead. */
  get #followerJitterMs(): number {
    return (this.#mayCarry ? this.#jitter : 1) * LEADER_JITTER_MS
  }

  /** Chooses the edits of other writers for the entry that is about to be appended. */
  fillEntry(nowMs: number, { isUrgent }: { isUrgent: boolean }): void {
    const edits = [...this.#edits]

    // Whoever saves or leaves the page has finished typing.
    if (isUrgent) {
      this.#keystrokesAtMs = []
    }

    // Our edits may depend on a typist's, without which nobody could read them from the log. The
    // author of a larger batch appends it promptly, so carrying that pays only in a crowd.
    const { othersBytes, firstAdoptionAtMs } = summarize(edits)
    const isWorthCarrying = this.#isCrowded || othersBytes <= TYPING_BYTES_MAX

    if (isWorthCarrying && this.#mayCarry && edits.some(isInNextEntry)) {
      this.#today.carriedBytes += takeOverEdits(edits, ALL_EDITS)
      return
    }

    // Once one edit is overdue, the rest of its author's batch shares the entry.
    const isOverdue = firstAdoptionAtMs <= nowMs
    const adoptedBytes = isUrgent || isOverdue ? takeOverEdits(edits, ALL_EDITS) : 0
    if (adoptedBytes > 0) {
      this.#today.adoptedBytes += adoptedBytes
      this.#today.adoptedEntries += 1
    }
  }

  /**
   * Called for each new entry in the log. Its author is now the leader, so we give up the lead. If
   * the entry is our own, `recordAppend` is called next and takes the lead again.
   */
  recordNewEntry(nowMs: number): void {
    this.#isLeader = false
    this.#newestEntryAtMs = nowMs
  }

  /** The edge has answered our append. */
  recordAppend(
    nowMs: number,
    { isStored, isRefused }: { isStored: boolean; isRefused: boolean },
  ): void {
    if (isStored) {
      this.#ownEntryAtMs = nowMs
    }

    this.#isLeader = !isRefused && this.#mayCarry
    this.#pausedUntilMs = nowMs + (isRefused ? DOCUMENT_RETRY_MS : APPEND_PERIOD_MS)
  }

  /** The entry that is due cannot be sent yet. */
  postpone(nowMs: number): void {
    this.#pausedUntilMs = nowMs + APPEND_PERIOD_MS
  }

  /** Call this when a refused entry may succeed now, for example after the log was compacted. */
  endPause(): void {
    this.#pausedUntilMs = 0
  }

  /**
   * We may have to adopt every live edit that we accept. Returns true if today's limit on adopted
   * bytes allows for one more. Otherwise the client ignores it until it arrives through the log.
   */
  canAfford(update: Uint8Array, nowMs: number): boolean {
    const bytes = update.length + summarize(this.#edits).othersBytes

    this.#startDayIfDue(nowMs)
    return this.#today.adoptedBytes + bytes <= ADOPTED_PER_DAY.bytes
  }

  /**
   * Returns when to adopt a live edit that arrives now, if it has not appeared in the log by then.
   * The delay is longer than its author would wait before appending the edit itself.
   */
  chooseAdoptionTime(nowMs: number, { isAuthorConnected }: { isAuthorConnected: boolean }): number {
    // Once we reach today's limit on entries with adopted edits, we round the time up. All edits
    // that arrive in the same `ADOPT_BATCH_MS` then share one entry.
    const nextBatchAtMs = Math.ceil(nowMs / ADOPT_BATCH_MS) * ADOPT_BATCH_MS
    const hasEntriesLeft = this.#today.adoptedEntries < ADOPTED_PER_DAY.entries
    const waitFromMs = hasEntriesLeft ? Math.ceil(nowMs) : nextBatchAtMs

    const leaderDelayMs = this.#isCrowded ? LEADER_JITTER_MS : 0
    const delayMs = ADOPT_DELAY_MS * (1 + this.#jitter) + leaderDelayMs

    return waitFromMs + delayMs + (isAuthorConnected ? TYPING_EXTRA_MS : 0)
  }

  /** A writer has left. If it has crashed, its edits must not wait as if it were still typing. */
  hastenAdoption(nowMs: number): void {
    const atMs = this.chooseAdoptionTime(nowMs, { isAuthorConnected: false })

    for (const edit of this.#edits) {
      if (edit.adoptAtMs !== undefined) {
        edit.adoptAtMs = Math.min(edit.adoptAtMs, atMs)
      }
    }
  }

  /**
   * Adopts the overdue edits without counting them against the daily limits. This is for edits that
   * peers send us directly while we are offline.
   */
  adoptOverdue(nowMs: number): void {
    takeOverEdits(this.#edits, nowMs)
  }

  // ---- the daily allowances ---------------------------------------------------------------------

  get #mayCarry(): boolean {
    return this.#today.carriedBytes < CARRIED_BYTES_PER_DAY
  }

  isRepairPaused(nowMs: number): boolean {
    return nowMs < this.#repairsPausedUntilMs
  }

  /**
   * Call this when a checkpoint has left out `bytes` of content. It counts their repair against the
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
   * be the author of the incomplete checkpoints, so we allow repairs again.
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

/** The edits that are not in the log yet. A time is `NEVER` if there is no such edit. */
interface Backlog {
  /** When the oldest edit of our next entry was sent live. */
  oldestSentAtMs: number
  /** When we must first adopt an edit of another writer. */
  firstAdoptionAtMs: number
  ownBytes: number
  othersBytes: number
}

function summarize(edits: Iterable<WaitingEdit>): Backlog {
  const backlog = { oldestSentAtMs: NEVER, firstAdoptionAtMs: NEVER, ownBytes: 0, othersBytes: 0 }

  for (const { update, sentLiveAtMs = LONG_AGO_MS, adoptAtMs } of edits) {
    if (adoptAtMs === undefined) {
      backlog.oldestSentAtMs = Math.min(backlog.oldestSentAtMs, sentLiveAtMs)
      backlog.ownBytes += update.length
    } else {
      backlog.firstAdoptionAtMs = Math.min(backlog.firstAdoptionAtMs, adoptAtMs)
      backlog.othersBytes += update.length
    }
  }

  return backlog
}

/** Takes the other writers' edits that are due by then into our next entry. Returns their size. */
function takeOverEdits(edits: Iterable<WaitingEdit>, dueByMs: number): number {
  let bytes = 0
  for (const edit of edits) {
    if (edit.adoptAtMs !== undefined && edit.adoptAtMs <= dueByMs) {
      edit.adoptAtMs = undefined
      bytes += edit.update.length
    }
  }

  return bytes
}

function newDay(sinceMs: number) {
  return { sinceMs, adoptedBytes: 0, adoptedEntries: 0, carriedBytes: 0, repairedBytes: 0 }
}
