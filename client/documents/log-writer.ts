// The writing half of log-sync.ts. It decides in which order a client writes to a document's *log*
// at the edge: only after it has read the whole log, then changes to the *roster* (the signed list
// of members), and then its edits. It writes a *checkpoint* (a snapshot) on the edge's request.

import type { SyncProblem, SyncState } from '../../protocol/documents/sync-state.ts'
import { CheckpointWriter } from './checkpoint-writer.ts'
import { ContentUploader } from './content-uploader.ts'
import { EditWriter } from './edit-writer.ts'
import type { EntryOpener } from './entry-opener.ts'
import type { LogConnection } from './log-connection.ts'
import type { LogConnector } from './log-connector.ts'
import type { RosterWriter } from './roster-writer.ts'
import type { SchemaGuard } from './schema-guard.ts'
import { ServerWriter } from './server-writer.ts'
import type { SyncCalls } from './sync-calls.ts'
import type { LogSyncOptions } from './sync-types.ts'

/** The objects that reading the log uses too. */
interface SharedWithReader {
  readonly state: SyncState
  readonly connections: LogConnector
  readonly opener: EntryOpener
  readonly schemaGuard: SchemaGuard
  readonly rosterWriter: RosterWriter
  /** The calls of `sync()` that are still waiting. */
  readonly syncCalls: SyncCalls
}

export class LogWriter {
  readonly editWriter: EditWriter
  readonly serverWriter: ServerWriter
  readonly #options: LogSyncOptions
  readonly #state: SyncState
  readonly #connections: LogConnector
  readonly #rosterWriter: RosterWriter
  readonly #checkpointWriter: CheckpointWriter
  readonly #syncCalls: SyncCalls

  constructor(
    options: LogSyncOptions,
    { state, connections, opener, schemaGuard, rosterWriter, syncCalls }: SharedWithReader,
  ) {
    this.#options = options
    this.#state = state
    this.#connections = connections
    this.#rosterWriter = rosterWriter
    this.#syncCalls = syncCalls

    const uploader = new ContentUploader({ ...options, schemaGuard, opener })
    this.#checkpointWriter = new CheckpointWriter({
      ...options,
      uploader,
      connections,
      mayUpload: () => state.isCurrent && this.mayShareEdits,
      onFinished: () => void this.sendDue(),
    })
    this.editWriter = new EditWriter({
      ...options,
      state,
      uploader,
      schemaGuard,
      syncCalls,
      checkpointWriter: this.#checkpointWriter,
      rosterWriter,
      onDue: () => void this.sendDue(),
    })
    this.serverWriter = new ServerWriter({
      state,
      uploader,
      connections,
      checkpointWriter: this.#checkpointWriter,
    })
  }

  /** The code of what keeps us from appending our edits. */
  get problem(): SyncProblem | undefined {
    return this.editWriter.problem
  }

  get mayAppend(): boolean {
    return this.editWriter.mayAppend
  }

  /** True if our edits may go to others. They may not while a thief could know the current keys. */
  get mayShareEdits(): boolean {
    return this.mayAppend && !this.#options.membership.mustRotate
  }

  get checkpointUpload(): Promise<void> | undefined {
    return this.#checkpointWriter.upload
  }

  /** Sends the roster changes and edits that are due. With `isUrgent`, all edits are due. */
  sendDue({ isUrgent = false } = {}): Promise<void> {
    const connection = this.#connections.latest
    if (connection === undefined) {
      return this.#connections.tasks.settled()
    }

    return this.#connections.enqueue(connection, () =>
      this.sendDueChanges(connection, { isUrgent }),
    )
  }

  /** Like `sendDue`, for a caller that is already running in the connection's queue. */
  async sendDueChanges(connection: LogConnection, { isUrgent = false } = {}): Promise<void> {
    // We write only while nothing is left to read. Reading the last page brings us back here.
    if (!this.#state.isCurrent) {
      return
    }

    // The edge answers `stale` to a request that was based on an outdated log. Trying again is
    // useless until we have read the pages that came before that answer.
    if (!connection.pages.isReadUpToStaleResponse) {
      return
    }

    // A change of the roster causes a page too, which we have to read first.
    if ((await this.#rosterWriter.appendNextChange(connection)) === 'must-read') {
      return
    }

    await this.editWriter.appendIfDue(connection, { isUrgent })
    this.scheduleAppend()

    // Resolve the `sync()` calls whose edits are now in the log.
    await this.#syncCalls.confirmAndResolve(connection)
  }

  /** Call this after adding an edit to the stored copy. */
  scheduleAppend(): void {
    if (this.#state.isCurrent && !this.#connections.isClosed) {
      this.editWriter.setAlarm()
    }
  }

  cancelScheduledAppend(): void {
    this.editWriter.cancelAlarm()
  }

  /**
   * Resolves once this client has read what the edge has now, and has found its own edits so far in
   * the log. It keeps trying, across connections, until the signal aborts.
   */
  async sync(signal: AbortSignal): Promise<void> {
    // The caller may be a Yjs observer, which runs before Yjs reports the edit to us. Waiting for a
    // microtask makes sure that the call covers this edit.
    await Promise.resolve()

    const finished = this.#syncCalls.wait(signal)
    void this.sendDue()
    await finished
  }

  /** A browser has the content to build a checkpoint at once. The application's server does not. */
  receiveCheckpointRequest(connection: LogConnection, base: number): void {
    if (this.#options.storedCopy.isServerCopy) {
      this.serverWriter.keepCheckpointRequest(base)
    } else {
      void this.#checkpointWriter.write(connection, base)
    }
  }
}
