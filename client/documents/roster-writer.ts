// Writes to a document's *roster*, its signed list of members, at the edge. It uploads the entries
// that the edge lacks, and carries out changes of membership. A roster's *version* is its number of
// entries. log-sync.ts calls this class from its queue, one task at a time.

import { encodeLogEntry, type LogEntry, splitIntoRuns } from '../../protocol/documents/entry.ts'
import type { RequestResult } from '../../protocol/documents/frames.ts'
import { PROBLEM_BY_RESULT, type SyncProblem } from '../../protocol/documents/sync-state.ts'
import type { LogConnection } from './log-connection.ts'
import { refusedChangeError } from './sync-errors.ts'
import { SyncFailure } from './sync-failure.ts'
import type { LogSyncOptions, RosterTask } from './sync-types.ts'

type Options = Pick<LogSyncOptions, 'membership' | 'storedCopy' | 'dateMs' | 'onConflictChange'>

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
   * The edge's answer to this admin's last attempt to rotate the keys. It is `not-allowed` if the
   * token is read-only.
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
   * Appends the next change of membership to the edge's log. `changed` means that the log has
   * grown, and the caller must read its new entries before it calls this again.
   */
  async appendNextChange(connection: LogConnection): Promise<'changed' | 'unchanged'> {
    if (hasLogChanged(await this.#joinOrRotate(connection))) {
      return 'changed'
    }

    // Peers can send us roster entries that the edge does not have. A member could thus pretend to
    // have left, and a call to remove it would then succeed without doing anything. So the
    // application's changes wait until the edge has confirmed our whole roster.
    if (!this.#options.membership.isConfirmed) {
      return 'unchanged'
    }

    for (const task of this.#tasks) {
      if ((await this.#advanceTask(connection, task)) === 'unfinished') {
        return 'changed'
      }

      this.#tasks.delete(task)
    }

    return 'unchanged'
  }

  /** Makes the two changes that need no call from the application, if one of them is due. */
  async #joinOrRotate(connection: LogConnection): Promise<RequestResult | undefined> {
    const { membership, dateMs } = this.#options

    const joining = await membership.changes.join()
    if (joining !== undefined) {
      const result = await this.#append(connection, joining)
      this.#rotationResult = undefined

      const isInvitationRefused = !hasLogChanged(result) && result !== 'quota'
      if (isInvitationRefused) {
        membership.discardInvitation()
      }

      return result
    }

    const rotation = await membership.changes.rotateIfDue(dateMs())
    this.#rotationResult = rotation && (await this.#append(connection, rotation))
    return this.#rotationResult
  }

  /** Appends a task's next entry. The task succeeds once it has nothing left to change. */
  async #advanceTask(
    connection: LogConnection,
    task: RosterTask,
  ): Promise<'settled' | 'unfinished'> {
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

    if (hasLogChanged(result)) {
      return 'unfinished'
    }

    task.reject(refusedChangeError(result && PROBLEM_BY_RESULT[result]))
    return 'settled'
  }

  /** We say how far we have read, because the edge refuses a removal unless that is everything. */
  #append(connection: LogConnection, entry: LogEntry): Promise<RequestResult | undefined> {
    return connection.append(entry, { unreadSeq: this.#options.storedCopy.position.seq + 1 })
  }

  // ---- keeping the edge's roster and ours the same ----------------------------------------------

  /** Uploads the entries that the edge lacks, because the document is new or it has lost data. */
  async upload(connection: LogConnection, edgeVersion: number): Promise<void> {
    const missing = this.#options.membership.roster.entries.slice(edgeVersion)

    for (const run of splitIntoRuns(missing)) {
      const result = await connection.appendRun(run)
      if (result === 'stale') {
        // Someone else has appended to the roster in the meantime.
        return
      }

      if (result !== 'ok') {
        const isOutOfSpace = result === 'too-large' || result === 'quota'
        const problem = isOutOfSpace ? PROBLEM_BY_RESULT[result] : undefined
        this.failOnConflict(problem ?? 'refused')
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
   * Ends the connection, because our roster conflicts with the edge's. If we have entries that the
   * edge has not confirmed, we drop them and start over. Only otherwise is `problem` reported.
   */
  failOnConflict(problem: SyncProblem): never {
    if (!this.#options.membership.dropProvisional()) {
      throw new SyncFailure(problem)
    }

    this.#setConflict(true)
    throw new SyncFailure()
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
function hasLogChanged(result: RequestResult | undefined): boolean {
  return result === 'ok' || result === 'stale'
}
