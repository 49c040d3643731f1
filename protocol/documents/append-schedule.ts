// Decides when a writer appends an entry to a document's *log*, which stores its edits at the edge,
// and whose edits that entry contains. Every entry costs a 3.3 kB signature and a row of storage,
// however little it contains. client/documents/edit-writer.ts does the appending.
//
// Each edit is first sent *live*, which means that it is relayed to the other clients but not
// stored. A writer batches its own edits for the log. It also keeps the live edits of other writers
// until it sees them in the log, and appends them itself in two cases:
//
// - In a crowded document, each entry *carries* everybody's edits. The author of the newest entry
//   is the leader, and goes on appending while it types. The others wait a little longer than its
//   period, so they find their edits in the log and have nothing to append. If the leader stops or
//   leaves them out, the first writer whose wait ends becomes the leader.
// - If an edit stays out of the log, for example because its author has crashed, any writer
//   *adopts* it, because its own edits may depend on it.
//
// Entries count against their writer's storage budget, while live edits are free. So that nobody
// can use up another writer's budget, carrying and adopting each have a daily allowance.

import { DAY_MS, MIB, NEVER } from '../core/base/units.ts'
import { ADOPT_BATCH_MS, ADOPT_DELAY_MS, ADOPTED_PER_DAY, DOCUMENT_RETRY_MS } from './limits.ts'
import { isInNextEntry, type WaitingEdit } from './waiting-edit.ts'

/** The delay before the first edit after a pause is appended. */
const APPEND_DELAY_MS = 300
/** A writer's edits within this period are batched into one entry. */
const APPEND_PERIOD_MS = 5_000
/** With fewer clients, sharing entries saves too little to justify the wait for a leader. */
const CROWD_CLIENTS_MIN = 4
/** How long an edit waits for the leader: its period, plus time for the network. */
const LEADER_WAIT_MS = APPEND_PERIOD_MS + 2_000
/** Writers wait up to this much longer, so that few of them replace a leader at the same time. */
const LEADER_JITTER_MS = 4_000
/** A writer that has carried this much in a day leaves the lead to the others. */
const CARRIED_BYTES_PER_DAY = 4 * MIB

/**
 * Any writer may replace the log with a snapshot, called a *checkpoint*, and a dishonest one may
 * leave content out. We *repair* that by appending the missing content, which can be the whole
 * document. After repairing this much in a day, we stop appending until the day ends, or until the
 * dishonest writer may have been removed (see `setEpoch`).
 */
const REPAIRED_BYTES_PER_DAY = 4 * MIB

export class AppendSchedule {
  readonly #edits: ReadonlyMap<string, WaitingEdit>
  readonly #jitter: number
  /** How much of the daily allowances has been used. */
  #today = newDay(0)
  #isCrowded = false
  #isLeader = false
  /** Until this time, the newest entry counts as a sign that others are writing. */
  #othersWriteUntilMs = 0
  /** No entry is due before this time, because of our last append. */
  #pausedUntilMs = 0
  /** No entry is due before this time, because today's allowance for repairs is used up. */
  #repairsPausedUntilMs = 0
  /** The number of key rotations that we have seen. */
  #epoch = 0

  /** `jitter` is a random number from 0 to 1, which keeps writers from acting at the same time. */
  constructor(edits: ReadonlyMap<string, WaitingEdit>, jitter: number) {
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
    let oldestOwnAtMs = NEVER
    let adoptAtMs = NEVER

    for (const edit of this.#edits.values()) {
      if (edit.adoptAtMs === undefined) {
        // No leader can carry an edit that the others have not seen, so it has nothing to wait for.
        oldestOwnAtMs = Math.min(oldestOwnAtMs, edit.sharedAtMs ?? 0)
      } else {
        adoptAtMs = Math.min(adoptAtMs, edit.adoptAtMs)
      }
    }

    const areOthersWriting = adoptAtMs !== NEVER || nowMs < this.#othersWriteUntilMs
    const isFollower = this.#isCrowded && areOthersWriting && !this.#isLeader && !needsOwnEntry

    // A follower gives the leader time to carry its edits. One that may carry nothing more today
    // waits longest, so that another writer becomes the next leader.
    const jitter = this.#mayCarry ? this.#jitter : 1
    const waitMs = isFollower ? LEADER_WAIT_MS + jitter * LEADER_JITTER_MS : 0

    const dueAtMs = Math.min(oldestOwnAtMs + waitMs, adoptAtMs)
    return Math.max(this.#pausedUntilMs, this.#repairsPausedUntilMs, dueAtMs)
  }

  /** Marks the edits of other writers that belong in the entry that is about to be appended. */
  fillEntry(nowMs: number, { isUrgent }: { isUrgent: boolean }): void {
    const hasOwnEdits = [...this.#edits.values()].some(isInNextEntry)
    if (this.#isCrowded && this.#mayCarry && hasOwnEdits) {
      this.#today.carriedBytes += this.#adoptAll()
      return
    }

    // Otherwise the entry has only the edits whose authors are overdue, or all if it is urgent.
    const bytes = isUrgent ? this.#adoptAll() : this.adoptOverdue(nowMs)
    if (bytes > 0) {
      this.#today.adoptedBytes += bytes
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

  /** Call this after a checkpoint, which may have freed the space for a refused entry. */
  endPause(): void {
    this.#pausedUntilMs = 0
  }

  /** Called when a checkpoint lacks `bytes` of content that the log had before it. */
  recordOmission(bytes: number, nowMs: number): void {
    this.#startDayIfDue(nowMs)

    if (this.#today.repairedBytes >= REPAIRED_BYTES_PER_DAY) {
      this.#repairsPausedUntilMs = this.#today.sinceMs + DAY_MS
    }

    this.#today.repairedBytes += bytes
  }

  /**
   * True if today's allowance for repairs is used up. Not even urgent edits are appended then,
   * because their entry would also contain the repair.
   */
  isRepairPaused(nowMs: number): boolean {
    return nowMs < this.#repairsPausedUntilMs
  }

  /**
   * Called with the document's *epoch*, which increases when its key is replaced to shut a member
   * out. That member may be the author of the incomplete checkpoints, so we allow repairs again.
   */
  setEpoch(epoch: number): void {
    if (epoch > this.#epoch) {
      this.#epoch = epoch
      this.#repairsPausedUntilMs = 0
      this.#today.repairedBytes = 0
    }
  }

  /**
   * Returns true if the allowance covers this live edit and all others that may still have to be
   * adopted. Otherwise the client ignores the edit until it arrives through the log.
   */
  canAfford(update: Uint8Array, nowMs: number): boolean {
    this.#startDayIfDue(nowMs)

    let bytes = this.#today.adoptedBytes + update.length
    for (const edit of this.#edits.values()) {
      if (!isInNextEntry(edit)) {
        bytes += edit.update.length
      }
    }

    return bytes <= ADOPTED_PER_DAY.bytes
  }

  /**
   * Returns when to adopt a live edit that arrives now, if it has not appeared in the log by then.
   * The delay is longer than its author would wait before appending the edit itself.
   */
  adoptAtMs(nowMs: number): number {
    // Beyond the daily allowance, edits wait for the next batch, so that they share one entry.
    const hasEntriesLeft = this.#today.adoptedEntries < ADOPTED_PER_DAY.entries
    const nextBatchAtMs = Math.ceil(nowMs / ADOPT_BATCH_MS) * ADOPT_BATCH_MS
    const waitFromMs = hasEntriesLeft ? Math.ceil(nowMs) : nextBatchAtMs

    const leaderDelayMs = this.#isCrowded ? LEADER_JITTER_MS : 0
    const delayMs = ADOPT_DELAY_MS * (1 + this.#jitter) + leaderDelayMs

    return waitFromMs + delayMs
  }

  /** Includes the overdue edits of other writers in the next entry, and returns their size. */
  adoptOverdue(nowMs: number): number {
    let bytes = 0
    for (const edit of this.#edits.values()) {
      if (edit.adoptAtMs !== undefined && edit.adoptAtMs <= nowMs) {
        edit.adoptAtMs = undefined
        bytes += edit.update.length
      }
    }

    return bytes
  }

  #adoptAll(): number {
    return this.adoptOverdue(Number.POSITIVE_INFINITY)
  }

  #startDayIfDue(nowMs: number): void {
    if (nowMs >= this.#today.sinceMs + DAY_MS) {
      this.#today = newDay(nowMs)
    }
  }

  get #mayCarry(): boolean {
    return this.#today.carriedBytes < CARRIED_BYTES_PER_DAY
  }
}

/** Even edits that are due wait until this time, so that the next few can share their entry. */
export function earliestAppendAtMs(nowMs: number): number {
  return nowMs + APPEND_DELAY_MS
}

function newDay(sinceMs: number) {
  return { sinceMs, adoptedBytes: 0, adoptedEntries: 0, carriedBytes: 0, repairedBytes: 0 }
}
