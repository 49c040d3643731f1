// Writes to a document's *roster*, its signed list of members, at the edge. The edge keeps the
// roster's entries together with the edits, in the document's *log*. log-sync.ts calls this class
// from its queue, one task at a time.
//
// A change of the members goes in a cycle: we build an entry and append it, the caller reads the
// log, and we build again. The change is done when there is nothing left to build.

import { encodeLogEntry, type LogEntry, splitIntoRuns } from '../../protocol/documents/entry.ts'
import type { RequestResult } from '../../protocol/documents/frames.ts'
import { PROBLEM_BY_RESULT, type SyncProblem } from '../../protocol/documents/sync-state.ts'
import type { LogConnection } from './log-connection.ts'
import type { Membership } from './membership.ts'
import type { StoredCopy } from './stored-copy.ts'
import { refusedChangeError } from './sync-errors.ts'
import { SyncFailure } from './sync-failure.ts'
import type { RosterTask } from './sync-types.ts'

interface Options {
  readonly membership: Membership
  /** This device's copy of the log, which says how far we have read. */
  readonly storedCopy: StoredCopy
  /** Returns the current date, which is used to expire invitations. */
  dateMs(): number
  /** Called whenever `hasConflict` changes. */
  onConflictChange(hasConflict: boolean): void
}

/** `must-read` means that the caller must read the log's new entries before it calls again. */
type Progress = 'must-read' | 'idle'
type TaskProgress = 'must-read' | 'settled'

export class RosterWriter {
  readonly #options: Options
  /** The changes that the application is waiting for, oldest first. */
  readonly #tasks = new Set<RosterTask>()
  #rotationResult: RequestResult | undefined
  #hasConflict = false

  constructor(options: Options) {
    this.#options = options
  }

  // ---- changes of membership --------------------------------------------------------------------

  get hasTasks(): boolean {
    return this.#tasks.size > 0
  }

  /**
   * The edge's answer to our last attempt to rotate the keys, or undefined if no rotation was due.
   * It is `not-allowed` if this admin's token is read-only.
   */
  get rotationResult(): RequestResult | undefined {
    return this.#rotationResult
  }

  addTask(task: RosterTask): void {
    this.#tasks.add(task)
  }

  cancelTask(task: RosterTask): void {
    this.#tasks.delete(task)
  }

  rejectTasks(error: Error): void {
    for (const { reject } of this.#tasks) {
      reject(error)
    }
  }

  /**
   * Appends the next entry that is due, if any. Two changes are automatic and come first: using our
   * invitation to the document, and rotating its keys. The application's tasks follow.
   */
  async appendNextChange(connection: LogConnection): Promise<Progress> {
    const { changes, storedRoster } = this.#options.membership

    // This builds an entry only if we have an invitation that is of use to us.
    const joinEntry = await changes.join()
    const progress = joinEntry
      ? await this.#join(connection, joinEntry)
      : await this.#rotateKeysIfDue(connection)
    if (progress === 'must-read') {
      return 'must-read'
    }

    // The tasks wait until the edge has confirmed our whole roster. Otherwise a member could tell
    // us that it has left, without telling the edge. A task to remove that member would then find
    // nothing to do and report success, while the member keeps its access.
    if (!storedRoster.isConfirmed) {
      return 'idle'
    }

    // A peer can tell us of our promotion before its *envelope*, which holds our new keys, has
    // arrived. An invitation would then pass on a reader's keys as those of a writer.
    if (this.#options.membership.lacksEnvelope) {
      return 'idle'
    }

    for (const task of this.#tasks) {
      if ((await this.#advanceTask(connection, task)) === 'must-read') {
        return 'must-read'
      }

      this.#tasks.delete(task)
    }

    return 'idle'
  }

  /** Appends the entry with which we use our invitation, to join or to get a higher role. */
  async #join(connection: LogConnection, entry: LogEntry): Promise<Progress> {
    const result = await this.#append(connection, entry)
    this.#rotationResult = undefined // This round has not tried to rotate.

    if (hasLogGrown(result)) {
      return 'must-read'
    }

    // The edge has refused the entry. An exhausted quota is temporary, so we keep the invitation
    // for another attempt. Any other refusal is final.
    if (result !== 'quota') {
      this.#options.membership.discardInvitation()
    }

    return 'idle'
  }

  /** An admin replaces the document's keys once somebody knows them who no longer should. */
  async #rotateKeysIfDue(connection: LogConnection): Promise<Progress> {
    const { membership, dateMs } = this.#options
    const entry = await membership.changes.rotateIfDue(dateMs())
    if (entry === undefined) {
      this.#rotationResult = undefined
      return 'idle'
    }

    this.#rotationResult = await this.#append(connection, entry)
    return hasLogGrown(this.#rotationResult) ? 'must-read' : 'idle'
  }

  /** Appends a task's next entry. Resolves to `settled` once the task has succeeded or failed. */
  async #advanceTask(connection: LogConnection, task: RosterTask): Promise<TaskProgress> {
    let entry: LogEntry | undefined
    try {
      entry = await task.build()
    } catch (error) {
      task.reject(error)
      return 'settled'
    }

    if (entry === undefined) {
      task.resolve()
      return 'settled'
    }

    const result = await this.#append(connection, entry)

    // A member that has left can no longer read its entry back, so it applies that entry itself.
    if (result === 'ok' && entry.kind === 'leave') {
      await this.#options.membership.add([encodeLogEntry(entry)])
      task.resolve()
      return 'settled'
    }

    if (hasLogGrown(result)) {
      return 'must-read'
    }

    task.reject(refusedChangeError(result && PROBLEM_BY_RESULT[result]))
    return 'settled'
  }

  /**
   * The edge accepts a removal only from a client that has read the whole log, so we say which
   * entry we would read next. Resolves to undefined if the edge answers with an unknown code.
   */
  #append(connection: LogConnection, entry: LogEntry): Promise<RequestResult | undefined> {
    const lastReadSeq = this.#options.storedCopy.position.seq
    return connection.append(entry, { unreadSeq: lastReadSeq + 1 })
  }

  // ---- keeping the edge's roster and ours the same ----------------------------------------------

  /**
   * Uploads the entries that the edge lacks, because the document is new or it has lost data.
   * `edgeVersion` is the number of entries that it has.
   */
  async upload(connection: LogConnection, edgeVersion: number): Promise<void> {
    const missing = this.#options.membership.roster.entries.slice(edgeVersion)

    // A run is a series of entries that one signature covers.
    for (const run of splitIntoRuns(missing)) {
      const result = await connection.appendRun(run)
      if (result === 'stale') {
        // Someone else has appended to the roster in the meantime.
        return
      }

      if (result !== 'ok') {
        // Our rosters cannot be made the same, so the connection has to end.
        const isOutOfSpace = result === 'too-large' || result === 'quota'
        const problem = isOutOfSpace ? PROBLEM_BY_RESULT[result] : undefined
        const failure = this.resolveConflict(problem ?? 'refused')
        throw failure
      }
    }
  }

  /**
   * True from when entries that came from peers turn out to conflict with the edge's, until the
   * edge's roster has been read. Meanwhile we accept no entries from peers, who could otherwise
   * repeat the conflict forever.
   */
  get hasConflict(): boolean {
    return this.#hasConflict
  }

  /**
   * Call this if the edge's roster and ours cannot be made the same, and throw the result to end
   * the connection. The cause may be entries from peers that the edge has not confirmed. If we
   * have any, we drop them and try again. Only otherwise is `problem` reported.
   */
  resolveConflict(problem: SyncProblem): SyncFailure {
    const hasDroppedEntries = this.#options.membership.storedRoster.dropProvisional()
    if (!hasDroppedEntries) {
      return new SyncFailure(problem)
    }

    this.#setConflict(true)
    return new SyncFailure() // Without a problem, the client simply reconnects.
  }

  /** Call this once the edge's roster has been read. */
  endConflict(): void {
    this.#setConflict(false)
  }

  #setConflict(hasConflict: boolean): void {
    if (this.#hasConflict === hasConflict) {
      return
    }

    this.#hasConflict = hasConflict
    this.#options.onConflictChange(hasConflict)
  }
}

/** After `ok` the log has our entry, and after `stale` it has somebody else's. */
function hasLogGrown(result: RequestResult | undefined): boolean {
  return result === 'ok' || result === 'stale'
}
