// Appends this client's *pending* edits, those that it has not yet seen in the document's log at
// the edge. protocol/documents/append-schedule.ts decides when they are due, and which edits of
// other writers go with them. log-sync.ts calls this class from its queue, one task at a time.

import type { RequestResult } from '../../protocol/documents/frames.ts'
import type { SyncState } from '../../protocol/documents/sync-state.ts'
import { isInNextEntry } from '../../protocol/documents/waiting-edit.ts'
import type { CheckpointWriter } from './checkpoint-writer.ts'
import type { LogConnection } from './log-connection.ts'
import type { LogContent } from './log-content.ts'
import { mergeOldest } from './pending-updates.ts'
import type { RosterWriter } from './roster-writer.ts'
import type { SyncCalls } from './sync-calls.ts'
import type { LogSyncOptions } from './sync-types.ts'

interface Options
  extends Pick<
    LogSyncOptions,
    'membership' | 'device' | 'appends' | 'time' | 'schema' | 'findUnloggedContent'
  > {
  readonly state: SyncState
  readonly content: LogContent
  readonly syncCalls: SyncCalls
  readonly checkpoints: Pick<CheckpointWriter, 'wouldBeDisplacedBy'>
  readonly rosterWriter: Pick<RosterWriter, 'rotationResult'>
}

export class EditWriter {
  readonly #options: Options

  constructor(options: Options) {
    this.#options = options
  }

  /** When the next entry is due, unless something makes it urgent. */
  get dueAtMs(): number {
    const { appends, time, schema, content } = this.#options

    // Members learn of a newer data model only from the `schema` of a log entry. If ours is newer
    // than any in the log, we must append an entry ourselves, instead of leaving our edits to
    // another writer, so that outdated members stop writing.
    const needsOwnEntry = schema > 0 && schema > content.schema
    return appends.nextAppendAtMs(time.nowMs(), { needsOwnEntry })
  }

  /**
   * True if a call of `sync()` is waiting for edits, so that we should append them at once. It is
   * false if the edge has refused them. It is also false until we have read our last entry back
   * from the log, because until then its edits look unsent and would be appended twice.
   */
  isSyncWaiting(connection: LogConnection): boolean {
    const { state, syncCalls } = this.#options
    return (
      connection.hasReadEarlierPages &&
      state.writeProblem === undefined &&
      syncCalls.isWaitingForEdits
    )
  }

  /** Appends one entry. An urgent one includes all edits of other writers that are pending. */
  async append(connection: LogConnection, { isUrgent }: { isUrgent: boolean }): Promise<void> {
    const { time, appends, state, checkpoints, syncCalls } = this.#options

    // If a checkpoint (a snapshot of the log) omits content, writers append that content again.
    // Such repairs have a daily allowance. Once it is used up we append nothing, because the next
    // entry would contain the repair too.
    if (appends.isRepairPaused(time.nowMs())) {
      return
    }

    appends.fillEntry(time.nowMs(), { isUrgent })

    const edit = this.#mergeNextEntry()
    if (edit === undefined) {
      return
    }

    // The edge keeps one unfinished upload per client, so a large edit waits for our checkpoint.
    if (checkpoints.wouldBeDisplacedBy(edit)) {
      appends.postpone(time.nowMs())
      return
    }

    const finishRoundTrip = syncCalls.beginRoundTrip()
    const result = await this.#send(connection, edit)
    state.recordAppendResult(result)
    appends.recordAppend(time.nowMs(), { isRefused: state.writeProblem !== undefined })

    if (result === 'ok') {
      finishRoundTrip()
    }
  }

  #mergeNextEntry(): Uint8Array | undefined {
    const { device, findUnloggedContent } = this.#options
    const edits = [...device.pending.values()].filter(isInNextEntry)

    return mergeOldest(edits, findUnloggedContent())
  }

  /**
   * An admin who has replaced a stolen identity must first replace the document's keys, which the
   * thief knows. Until then, its edits fail for the same reason as that replacement has.
   */
  #send(connection: LogConnection, edit: Uint8Array): Promise<RequestResult | undefined> {
    const { membership, rosterWriter, content, schema } = this.#options
    if (membership.mustRotate) {
      return Promise.resolve(rosterWriter.rotationResult)
    }

    return content.append(connection, edit, schema)
  }
}
