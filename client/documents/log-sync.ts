// Keeps this device's copy of a document in sync with the edge's *log* of encrypted edits. This
// class assembles the parts that do so, and is their interface to the rest of the client.
//
// After connecting, the client reads the log page by page (log-reader.ts). Once it has read
// everything, it writes changes to the *roster* (the signed list of members), then its own edits.
// It also writes the *checkpoints* (snapshots of the log) that the edge asks for.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import type { LogEntry } from '../../protocol/documents/entry.ts'
import {
  type DocumentFrame,
  parsePage,
  type RequestResult,
} from '../../protocol/documents/frames.ts'
import {
  type ConnectionError,
  type SyncProblem,
  SyncState,
} from '../../protocol/documents/sync-state.ts'
import { CheckpointWriter } from './checkpoint-writer.ts'
import { ContentUploader } from './content-uploader.ts'
import { EditWriter } from './edit-writer.ts'
import { EntryOpener } from './entry-opener.ts'
import { LogAdmission } from './log-admission.ts'
import type { LogConnection } from './log-connection.ts'
import { LogConnector } from './log-connector.ts'
import { LogContent } from './log-content.ts'
import { LogReader } from './log-reader.ts'
import { RosterWriter } from './roster-writer.ts'
import { SchemaGuard } from './schema-guard.ts'
import { ServerWriter } from './server-writer.ts'
import { SyncCalls } from './sync-calls.ts'
import type { LogSyncOptions, RosterTask } from './sync-types.ts'
import { readVersion, type StoredVersion } from './version-reader.ts'

export class LogSync {
  /** How the application's server writes, since it has no Y.Doc to edit. */
  readonly serverWriter: ServerWriter
  readonly #options: LogSyncOptions
  /** `hasSyncedOnce`: this connection has read the log. `isCurrent`: we are not behind now. */
  readonly #state = new SyncState()
  /**
   * Reconnects, and runs all work in one queue. Its `enqueue` ties a task to a connection: the task
   * is skipped if the connection has closed, and a task that fails ends the connection.
   */
  readonly #connections: LogConnector
  /** Verifies and decrypts the log's entries. */
  readonly #opener: EntryOpener
  /** Presents our access keys to the edge, until it accepts one. */
  readonly #admission: LogAdmission
  readonly #reader: LogReader
  readonly #rosterWriter: RosterWriter
  readonly #editWriter: EditWriter
  readonly #checkpointWriter: CheckpointWriter
  /** The calls of `sync()` that are still waiting. */
  readonly #syncCalls: SyncCalls

  constructor(options: LogSyncOptions) {
    const { membership, storedCopy, suite } = options
    const state = this.#state
    const schemaGuard = new SchemaGuard(options)

    this.#options = options
    this.#syncCalls = new SyncCalls(storedCopy)
    this.#rosterWriter = new RosterWriter(options)
    this.#opener = new EntryOpener(suite.hash, membership, storedCopy)

    // Connecting
    this.#admission = new LogAdmission({ ...options, state, rosterWriter: this.#rosterWriter })
    this.#connections = new LogConnector({
      ...options,
      state,
      beginAttempt: () => {
        this.#editWriter.retryIfReadOnly()
        return this.#admission.beginConnection()
      },
      onFrame: (connection, frame) => this.#receive(connection, frame),
      onDisconnect: () => this.#editWriter.cancelAlarm(),
      onPermanentRefusal: (error) => this.#rosterWriter.rejectTasks(error),
    })

    // Writing
    const uploader = new ContentUploader({ ...options, schemaGuard, opener: this.#opener })
    this.#checkpointWriter = new CheckpointWriter({
      ...options,
      uploader,
      connections: this.#connections,
      mayUpload: () => state.isCurrent && this.mayShareEdits,
      onFinished: () => void this.sendDue(),
    })
    this.#editWriter = new EditWriter({
      ...options,
      state,
      uploader,
      schemaGuard,
      syncCalls: this.#syncCalls,
      checkpointWriter: this.#checkpointWriter,
      rosterWriter: this.#rosterWriter,
      onDue: () => void this.sendDue(),
    })
    this.serverWriter = new ServerWriter({
      state,
      uploader,
      connections: this.#connections,
      checkpointWriter: this.#checkpointWriter,
    })

    // Reading
    this.#reader = new LogReader({
      ...options,
      state,
      schemaGuard,
      content: new LogContent(membership, storedCopy, this.#opener),
      admission: this.#admission,
      rosterWriter: this.#rosterWriter,
      editWriter: this.#editWriter,
      syncCalls: this.#syncCalls,
      onCaughtUp: (connection) => this.#sendDueNow(connection),
    })

    this.enqueue(() => membership.openKeys()).catch(options.onError)
  }

  // ---- connecting and reading -------------------------------------------------------------------

  connect(): void {
    this.#connections.connect()
  }

  /**
   * Call this when the user has gained access. Our socket keeps its old rights until its lease is
   * renewed, which may happen much later. A new socket has the new rights from the start.
   */
  reconnectIfReadOnly(): void {
    if (this.isSynced && this.#state.writeProblem === 'read-only') {
      this.#connections.reconnect()
    }
  }

  close(): void {
    this.#connections.close()
    this.#rosterWriter.rejectTasks(new WaypostError('closed', 'this document is closed'))
  }

  /** Queues a task that runs even while disconnected. It never sees a page half read. */
  enqueue<Result>(task: () => Promise<Result>): Promise<Result> {
    return this.#connections.tasks.run(task)
  }

  /**
   * Downloads the newest version that the edge had stored by this date. Resolves to undefined if we
   * are not connected, or lose the connection meanwhile.
   */
  readVersion(dateMs: number): Promise<StoredVersion | undefined> {
    return this.enqueue(async () =>
      this.isSynced ? readVersion(this.#connections, this.#opener, dateMs) : undefined,
    )
  }

  #receive(connection: LogConnection, frame: DocumentFrame): void {
    switch (frame.kind) {
      case 'result':
        connection.receiveResult(frame)
        break
      case 'page':
        this.#receivePage(connection, frame.payload)
        break
      case 'denied':
        void this.#connections.enqueue(connection, () =>
          this.#admission.handleDenial(connection, frame),
        )
        break
      case 'checkpointWanted':
        this.#receiveCheckpointRequest(connection, frame.number)
        break
      default:
        this.#options.onLiveFrame(frame)
    }
  }

  /**
   * The edge wants us to replace the checkpoint whose sequence number is `base`. A browser has the
   * content to build one at once. The application's server does not.
   */
  #receiveCheckpointRequest(connection: LogConnection, base: number): void {
    if (this.#options.storedCopy.isServerCopy) {
      this.serverWriter.keepCheckpointRequest(base)
    } else {
      void this.#checkpointWriter.write(connection, base)
    }
  }

  #receivePage(connection: LogConnection, payload: Uint8Array): void {
    const { appendSchedule, time } = this.#options
    connection.pages.countReceived()

    // Once we have read everything, a further page means that somebody has just appended an entry.
    if (this.#state.isCurrent) {
      appendSchedule.recordNewEntry(time.nowMs())
    }

    void this.#connections.enqueue(connection, () =>
      this.#reader.read(connection, parsePage(payload)),
    )
  }

  // ---- writing ----------------------------------------------------------------------------------

  /** Sends a frame that has no response, such as a live edit. It is dropped while disconnected. */
  send(frame: Uint8Array): void {
    this.#connections.latest?.send(frame)
  }

  /** Queues the sending of the roster changes and edits that are due. `isUrgent` sends all. */
  sendDue({ isUrgent = false } = {}): Promise<void> {
    const connection = this.#connections.latest
    if (connection === undefined) {
      // Nothing can be sent, so the caller waits only for the tasks that are already queued.
      return this.idle
    }

    return this.#connections.enqueue(connection, () => this.#sendDueNow(connection, { isUrgent }))
  }

  /** Does the work of `sendDue`. The caller must already be running in the connection's queue. */
  async #sendDueNow(connection: LogConnection, { isUrgent = false } = {}): Promise<void> {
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

    await this.#editWriter.appendIfDue(connection, { isUrgent })
    this.scheduleAppend()

    // Resolve the `sync()` calls whose edits are now in the log.
    await this.#syncCalls.confirmAndResolve(connection)
  }

  /** Call this after adding an edit to the stored copy. */
  scheduleAppend(): void {
    if (this.#state.isCurrent && !this.#connections.isClosed) {
      this.#editWriter.setAlarm()
    }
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

  /** Starts a change of the members, and returns a function that cancels what is left of it. */
  changeRoster(task: RosterTask): () => void {
    this.#rosterWriter.addTask(task)
    void this.sendDue()

    return () => this.#rosterWriter.cancelTask(task)
  }

  /**
   * Accepts roster entries from a peer, and rejects if one is malformed. We upload them at once,
   * because the edge would refuse edits that refer to a roster version that it does not have.
   */
  addRoster(
    entries: readonly Uint8Array[],
    isAllowed: (entry: LogEntry) => boolean,
  ): Promise<void> {
    const { membership, onChange } = this.#options

    return this.enqueue(async () => {
      if (this.#rosterWriter.hasConflict) {
        return
      }

      const versionBefore = membership.roster.version
      await membership.add(entries, isAllowed).finally(onChange)

      const connection = this.#connections.latest
      if (connection && this.#state.isCurrent && membership.roster.version !== versionBefore) {
        const upload = () => this.#rosterWriter.upload(connection, versionBefore)
        void this.#connections.enqueue(connection, upload)
      }
    })
  }

  // ---- status -----------------------------------------------------------------------------------

  /** True once the current connection has read the whole log. */
  get isSynced(): boolean {
    return this.#state.hasSyncedOnce
  }

  /** Why we cannot read the log, or else why we cannot append our edits. */
  get problem(): SyncProblem | undefined {
    return this.#state.connectionProblem ?? this.#editWriter.problem
  }

  /**
   * Like `problem`, but while we are not synced it leaves out problems that we infer from stored
   * data. A stored role, for example, may have changed since the last connection.
   */
  get confirmedProblem(): SyncProblem | undefined {
    return this.isSynced ? this.problem : this.#state.connectionProblem
  }

  /** Set from when a connection is refused until a later one works. */
  get refusal(): ConnectionError | undefined {
    return this.#state.refusal
  }

  /** Why we are not connected, if that is known: a failure of the network, or the refusal. */
  get connectionError(): unknown {
    return this.#connections.socketError ?? this.refusal?.error
  }

  /** While this is false, `connectionError` can only say what the first attempt is waiting for. */
  get hasConnectionFailed(): boolean {
    return this.#connections.hasFailed
  }

  /** A number that grows while content arrives on the current connection. */
  get progress(): number {
    return this.#connections.latest?.progress ?? 0
  }

  /** Resolves when all currently queued tasks have finished. */
  get idle(): Promise<void> {
    return this.#connections.tasks.settled()
  }

  get isDeletedForGood(): boolean {
    return this.#state.isDeletedForGood
  }

  get isClosed(): boolean {
    return this.#connections.isClosed
  }

  /** True while the application waits for a change of the members. */
  get isChangingRoster(): boolean {
    return this.#rosterWriter.hasTasks
  }

  /** The edge's answer to our automatic replacement of the document's keys, if we tried one. */
  get rotationResult(): RequestResult | undefined {
    return this.#rosterWriter.rotationResult
  }

  /** Set while this client uploads a checkpoint. It resolves when that ends, and never rejects. */
  get checkpointUpload(): Promise<void> | undefined {
    return this.#checkpointWriter.upload
  }

  /** True if this client may append edits to the log. */
  get mayAppend(): boolean {
    return this.#editWriter.mayAppend
  }

  /** True if our edits may go to others. They may not while a thief could know the current keys. */
  get mayShareEdits(): boolean {
    return this.mayAppend && !this.#options.membership.mustRotate
  }
}
