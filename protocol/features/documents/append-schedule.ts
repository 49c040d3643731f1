// Decides when a writer appends an entry to the log, and whose edits that entry contains. Every
// entry costs a 3.3 kB signature and a row of storage, however little it contains.
//
// A writer batches its own edits for the log. It also keeps the live edits of other writers
// until it sees them in the log. It *takes over* these edits, and appends them, in two cases:
//
// - In a crowded document, each entry *carries* everybody's edits. The author of the newest entry
//   is the leader, and goes on appending while it types. The others wait a little longer than its
//   period, so they find their edits in the log and have nothing to append. If the leader stops or
//   leaves them out, the first writer whose wait ends becomes the leader.
// - If an edit stays out of the log, for example because its author has crashed, any writer
//   *adopts* it, because its own edits may depend on it.
//
// A writer also *repairs* a checkpoint from which a dishonest writer has left content out, by
// appending that content again. Each entry counts against its writer's storage budget, which others
// could use up in these three ways. So each has a daily allowance.

import { DAY_MS, MIB, NEVER } from '../../core/base/units.ts'
import { ADOPT_BATCH_MS, ADOPT_DELAY_MS, ADOPTED_PER_DAY, DOCUMENT_RETRY_MS } from './limits.ts'

/** Even an edit that is due waits this long, so that the next few can share its entry. */
export const APPEND_DELAY_MS = 300
/** A writer's edits within this period are batched into one entry. */
const APPEND_PERIOD_MS = 5_000
/** With fewer clients, sharing entries saves too little to justify the wait for a leader. */
const CROWD_CLIENTS_MIN = 4
/** How long an edit waits for the leader: its period, plus time for the network. */
const LEADER_WAIT_MS = APPEND_PERIOD_MS + 2_000
/** Writers wait up to this much longer, so that few of them replace a leader at the same time. */
const LEADER_JITTER_MS = 4_000
/** No leader can carry an edit that was never sent live, so it counts as having waited already. */
const LONG_AGO_MS = 0
/** As the deadline for `takeOverEdits`, this selects even the edits that are not overdue. */
const ALL_EDITS = Number.POSITIVE_INFINITY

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
  /** Until this time, the newest entry counts as a sign that others are writing. */
  #othersWriteUntilMs = 0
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

  /**
   * Returns when the next entry is due, or `NEVER`. With `needsOwnEntry`, our edits do not wait for
   * a leader to carry them.
   */
  nextAppendAtMs(nowMs: number, { needsOwnEntry }: { needsOwnEntry: boolean }): number {
    const { oldestSentAtMs, firstAdoptionAtMs } = this.#findEarliestTimes()
    const hasEditsOfOthers = firstAdoptionAtMs !== NEVER
    const isNewestEntryRecent = nowMs < this.#othersWriteUntilMs
    const areOthersWriting = hasEditsOfOthers || isNewestEntryRecent
    const isFollower = this.#isCrowded && areOthersWriting && !this.#isLeader && !needsOwnEntry

    // A follower gives the leader time to carry its edits. One that may carry nothing more today
    // waits longest, so that another writer becomes the next leader.
    const jitter = this.#mayCarry ? this.#jitter : 1
    const waitMs = isFollower ? LEADER_WAIT_MS + jitter * LEADER_JITTER_MS : 0

    const dueAtMs = Math.min(oldestSentAtMs + waitMs, firstAdoptionAtMs)

    return Math.max(dueAtMs, this.#pausedUntilMs, this.#repairsPausedUntilMs)
  }

  /**
   * Returns when the oldest edit of our next entry was sent live, and when we must first adopt an
   * edit of another writer. Each is `NEVER` if there is no such edit.
   */
  #findEarliestTimes() {
    let oldestSentAtMs = NEVER
    let firstAdoptionAtMs = NEVER

    for (const edit of this.#edits) {
      if (isInNextEntry(edit)) {
        oldestSentAtMs = Math.min(oldestSentAtMs, edit.sentLiveAtMs ?? LONG_AGO_MS)
      } else {
        firstAdoptionAtMs = Math.min(firstAdoptionAtMs, edit.adoptAtMs ?? NEVER)
      }
    }

    return { oldestSentAtMs, firstAdoptionAtMs }
  }

  /** Chooses the edits of other writers for the entry that is about to be appended. */
  fillEntry(nowMs: number, { isUrgent }: { isUrgent: boolean }): void {
    const edits = [...this.#edits]
    const shouldCarry = this.#isCrowded && this.#mayCarry && edits.some(isInNextEntry)

    if (shouldCarry) {
      this.#today.carriedBytes += takeOverEdits(edits, ALL_EDITS)
      return
    }

    // We adopt only the edits that are overdue, unless the entry is urgent.
    const adoptedBytes = takeOverEdits(edits, isUrgent ? ALL_EDITS : nowMs)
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
    this.#othersWriteUntilMs = nowMs + APPEND_PERIOD_MS
  }

  /** The edge has answered our append. */
  recordAppend(nowMs: number, { isRefused }: { isRefused: boolean }): void {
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
    let bytes = update.length
    for (const edit of this.#edits) {
      if (!isInNextEntry(edit)) {
        bytes += edit.update.length
      }
    }

    this.#startDayIfDue(nowMs)
    return this.#today.adoptedBytes + bytes <= ADOPTED_PER_DAY.bytes
  }

  /**
   * Returns when to adopt a live edit that arrives now, if it has not appeared in the log by then.
   * The delay is longer than its author would wait before appending the edit itself.
   */
  chooseAdoptionTime(nowMs: number): number {
    // Once we reach today's limit on entries with adopted edits, we round the time up. All edits
    // that arrive in the same `ADOPT_BATCH_MS` then share one entry.
    const nextBatchAtMs = Math.ceil(nowMs / ADOPT_BATCH_MS) * ADOPT_BATCH_MS
    const hasEntriesLeft = this.#today.adoptedEntries < ADOPTED_PER_DAY.entries
    const waitFromMs = hasEntriesLeft ? Math.ceil(nowMs) : nextBatchAtMs

    const leaderDelayMs = this.#isCrowded ? LEADER_JITTER_MS : 0
    const delayMs = ADOPT_DELAY_MS * (1 + this.#jitter) + leaderDelayMs

    return waitFromMs + delayMs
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
