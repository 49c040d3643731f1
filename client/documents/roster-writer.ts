// Writes to a document's *roster*, its signed list of members, at the edge. It uploads the entries
// that the edge lacks, and carries out changes of membership. A roster's *version* is its number of
// entries. log-sync.ts calls this class from its queue, one task at a time.

import { encodeLogEntry, type LogEntry, splitIntoRuns } from '../../protocol/documents/entry.ts'
import type { RequestResult } from '../../protocol/documents/frames.ts'
import { PROBLEM_BY_RESULT, type SyncProblem } from '../../protocol/documents/sync-state.ts'
import { type LogConnection, SyncFailure } from './log-connection.ts'
import { refusedChangeError } from './sync-errors.ts'
import type { LogSyncOptions, RosterTask } from './sync-types.ts'

type Options = Pick<LogSyncOptions, 'membership' | 'device' | 'dateMs' | 'onConflictChange'>

export class RosterWriter {
  /** The changes that the application is waiting for. Each caller adds its own task to the set. */
  readonly tasks = new Set<RosterTask>()
  /**
   * The edge's answer to this admin's last attempt to rotate the keys. It is `not-allowed` if the
   * token is read-only.
   */
  rotationResult: RequestResult | undefined
  readonly #options: Options
  #hasConflict = false

  constructor(options: Options) {
    this.#options = options
  }

  // ---- changes of membership --------------------------------------------------------------------

  /**
   * Appends the next change of membership to the edge's log. `changed` means that the log has
   * grown, and the caller must read its new entries before it calls this again.
   */
  async appendNextChange(connection: LogConnection): Promise<'changed' | 'unchanged'> {
    const { membership, device, dateMs } = this.#options

    // The edge refuses a removal if its log has entries that we have not read yet.
    const append = (entry: LogEntry) =>
      connection.append(entry, { unreadSeq: device.position.seq + 1 })

    // Two changes need no call from the application: joining with an invitation, and rotating the
    // keys. A rotation is written as a `remove` entry.
    const automaticEntry =
      (await membership.changes.join()) ?? (await membership.changes.rotateIfDue(dateMs()))
    const automaticResult = automaticEntry && (await append(automaticEntry))
    this.rotationResult = automaticEntry?.kind === 'remove' ? automaticResult : undefined

    if (hasLogChanged(automaticResult)) {
      return 'changed'
    }

    // The join was refused. Unless the edge was only out of quota, the invitation is useless.
    if (automaticEntry?.kind === 'join' && automaticResult !== 'quota') {
      membership.invitation = undefined
    }

    // Peers can send us roster entries that the edge does not have. A member could thus pretend to
    // have left, and a call to remove it would then succeed without doing anything. So the
    // application's changes wait until the edge has confirmed our whole roster.
    if (!membership.isConfirmed) {
      return 'unchanged'
    }

    for (const task of this.tasks) {
      // There is no entry if the roster already has the change, or if building it has failed.
      const entry = await task.build().catch(task.reject)
      const result = entry ? await append(entry) : undefined

      // A member that has left loses read access, so it must apply its own entry locally.
      if (entry && result === 'ok' && entry.kind === 'leave') {
        await membership.add([encodeLogEntry(entry)])
      } else if (hasLogChanged(result)) {
        return 'changed'
      } else if (result !== undefined) {
        task.reject(refusedChangeError(result))
      }

      task.resolve() // This has no effect on a task that was rejected above.
      this.tasks.delete(task)
    }

    return 'unchanged'
  }

  rejectTasks(error: Error): void {
    for (const { reject } of this.tasks) {
      reject(error)
    }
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
        const isOutOfSpace = result === 'over-quota' || result === 'quota'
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

    this.setConflict(true)
    throw new SyncFailure()
  }

  setConflict(hasConflict: boolean): void {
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
