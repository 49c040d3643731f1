// Appends *pending* edits, those that this client has not yet seen in the document's log at the
// edge. Several edits are merged into one entry of the log. `appendSchedule` decides when the next
// entry is due, and this class sets the alarm for it.
//
// Not all pending edits are our own. Edits reach other clients before they reach the log, and
// entries are expensive, so one writer may *take over* the edits of others and append them too.
//
// A *checkpoint* is a snapshot of the log. If another writer's checkpoint leaves out content, that
// content becomes pending again. Appending it is called a *repair*, and has a daily allowance.

import {
  type AppendSchedule,
  earliestAppendAtMs,
} from '../../protocol/documents/append-schedule.ts'
import type { RequestResult } from '../../protocol/documents/frames.ts'
import {
  PROBLEM_BY_RESULT,
  type SyncProblem,
  type SyncState,
} from '../../protocol/documents/sync-state.ts'
import { isInNextEntry } from '../../protocol/documents/waiting-edit.ts'
import type { Alarm } from '../core/index.ts'
import type { Time } from '../core/internals.ts'
import type { CheckpointWriter } from './checkpoint-writer.ts'
import type { ContentUploader } from './content-uploader.ts'
import type { LogConnection } from './log-connection.ts'
import type { Membership } from './membership.ts'
import { mergeOldest, type PendingUpdate } from './pending-updates.ts'
import type { RosterWriter } from './roster-writer.ts'
import type { SchemaGuard } from './schema-guard.ts'
import type { StoredCopy } from './stored-copy.ts'
import type { SyncCalls } from './sync-calls.ts'

interface Options {
  readonly time: Time
  /** Knows our role in the document, and the state of its keys. */
  readonly membership: Membership
  /** This device's copy of the log, which also holds the pending edits. */
  readonly storedCopy: StoredCopy
  readonly appendSchedule: AppendSchedule
  /** Remembers why the edge has refused our last entry. */
  readonly state: Pick<SyncState, 'writeProblem' | 'recordAppendResult' | 'clearWriteProblem'>
  readonly uploader: Pick<ContentUploader, 'appendEdit'>
  /** Compares our version of the application's data model with those in the log. */
  readonly schemaGuard: Pick<SchemaGuard, 'isOutdated' | 'isNewerThanLog'>
  /** The application's calls of `sync()` that are waiting. */
  readonly syncCalls: Pick<SyncCalls, 'isWaitingForEdits' | 'beginRoundTrip'>
  readonly checkpointWriter: Pick<CheckpointWriter, 'wouldBeDisplacedBy'>
  readonly rosterWriter: Pick<RosterWriter, 'rotationResult'>
  /** Returns the content of the Y.Doc that is not in the log yet. */
  findUnloggedContent(): Uint8Array | undefined
  /** Called when the alarm rings. The owner then calls `appendIfDue` from its task queue. */
  onDue(): void
}

export class EditWriter {
  readonly #options: Options
  #alarm: Alarm | undefined

  constructor(options: Options) {
    this.#options = options
  }

  get mayAppend(): boolean {
    const { membership, storedCopy, schemaGuard } = this.#options

    // A copy that only follows the list of members has no content to edit.
    return membership.isWriter && !storedCopy.isRosterOnly && !schemaGuard.isOutdated
  }

  /** Why this client cannot append its edits. */
  get problem(): SyncProblem | undefined {
    const { membership, storedCopy, schemaGuard, state } = this.#options
    if (schemaGuard.isOutdated) {
      return 'version-mismatch'
    }

    // The remaining problems only matter while we have edits to append.
    if (storedCopy.pending.size === 0) {
      return undefined
    }

    if (!membership.isWriter) {
      return 'read-only'
    }

    return this.#isRepairPaused ? 'quota' : state.writeProblem
  }

  /**
   * Call this when the log has grown. If the edge refused our edits, and another writer has since
   * appended them, the refusal no longer matters.
   */
  clearObsoleteProblem(): void {
    if (this.#editsOfNextEntry.length === 0) {
      this.#options.state.clearWriteProblem()
    }
  }

  /** Call this for each new connection, whose token may allow the edits that were refused. */
  retryIfReadOnly(): void {
    const { state, appendSchedule } = this.#options
    if (state.writeProblem === 'read-only') {
      appendSchedule.endPause()
    }
  }

  /** Sets the alarm for the next entry, unless it is already set for an earlier time. */
  setAlarm(): void {
    const { time, onDue } = this.#options
    if (!this.#hasWork) {
      return
    }

    const atMs = Math.max(this.#dueAtMs, earliestAppendAtMs(time.nowMs()))
    if (atMs < (this.#alarm?.atMs ?? Number.POSITIVE_INFINITY)) {
      this.cancelAlarm()
      this.#alarm = time.setAlarm(atMs, () => {
        this.#alarm = undefined
        onDue()
      })
    }
  }

  cancelAlarm(): void {
    this.#alarm?.cancel()
    this.#alarm = undefined
  }

  /** Appends one entry if it is due, or if the caller or a call of `sync()` makes it urgent. */
  async appendIfDue(connection: LogConnection, options: { isUrgent: boolean }): Promise<void> {
    const isUrgent = options.isUrgent || this.#shouldHurryForSyncCall(connection)
    const isDue = isUrgent || this.#dueAtMs <= this.#options.time.nowMs()

    if (isDue && this.#hasWork) {
      await this.#appendEntry(connection, { isUrgent })
    }
  }

  get #hasWork(): boolean {
    return this.#options.storedCopy.pending.size > 0 && this.mayAppend
  }

  /** True while today's allowance for repairs is used up. */
  get #isRepairPaused(): boolean {
    const { appendSchedule, time } = this.#options
    return appendSchedule.allowances.isRepairPaused(time.nowMs())
  }

  get #dueAtMs(): number {
    const { appendSchedule, time, schemaGuard } = this.#options

    // If our data model is newer than any in the log, we must not leave our edits to another
    // writer. Only an entry that we have signed tells outdated members to stop writing.
    const needsOwnEntry = schemaGuard.isNewerThanLog
    return appendSchedule.nextAppendAtMs(time.nowMs(), { needsOwnEntry })
  }

  /** Our own edits, and those of other writers that we have taken over. */
  get #editsOfNextEntry(): PendingUpdate[] {
    return [...this.#options.storedCopy.pending.values()].filter(isInNextEntry)
  }

  /** True if a call of `sync()` waits for edits, and appending them right now would help. */
  #shouldHurryForSyncCall(connection: LogConnection): boolean {
    const { state, syncCalls } = this.#options

    // Until we have read our last entry back, its edits look unsent and would be appended twice.
    const hasReadOwnEntry = connection.pages.isReadUpToLastResponse
    const wasRefused = state.writeProblem !== undefined

    return hasReadOwnEntry && !wasRefused && syncCalls.isWaitingForEdits
  }

  async #appendEntry(connection: LogConnection, urgency: { isUrgent: boolean }): Promise<void> {
    const { time, appendSchedule, checkpointWriter, syncCalls, membership } = this.#options

    // Any entry would contain the repair too, so we append nothing while repairs are paused.
    if (this.#isRepairPaused) {
      return
    }

    // `fillEntry` chooses which edits of other writers we take over, for `#editsOfNextEntry`.
    appendSchedule.fillEntry(time.nowMs(), urgency)
    const update = mergeOldest(this.#editsOfNextEntry, this.#options.findUnloggedContent())
    if (update === undefined) {
      return
    }

    // The edge keeps one unfinished upload per client. If we are uploading a checkpoint, an edit
    // that is large enough to need an upload of its own must wait.
    if (checkpointWriter.wouldBeDisplacedBy(update)) {
      appendSchedule.postpone(time.nowMs())
      return
    }

    // An admin who has replaced a stolen identity must rotate the document's keys before it sends
    // edits. If the edge has refused that rotation, we report the same reason for the edits.
    if (membership.mustRotate) {
      this.#recordResult(this.#options.rosterWriter.rotationResult)
      return
    }

    // A call of `sync()` needs one answer from the edge to know that we have read the whole log. If
    // this append succeeds, its answer serves for the calls that are waiting now.
    const confirmRoundTrip = syncCalls.beginRoundTrip()
    const result = await this.#options.uploader.appendEdit(connection, update)
    this.#recordResult(result)

    if (result === 'ok') {
      confirmRoundTrip()
    }
  }

  /** `result` is undefined if there is no answer that we know, which is not a refusal. */
  #recordResult(result: RequestResult | undefined): void {
    const { state, appendSchedule, time } = this.#options
    const isRefused = result !== undefined && result in PROBLEM_BY_RESULT

    state.recordAppendResult(result)
    appendSchedule.recordAppend(time.nowMs(), { isRefused })
  }
}
