// Keeps this device's copy of a document in sync with the edge's *log* of encrypted edits. This
// class assembles the parts that do so, and is their interface to the rest of the client.
//
// After connecting, the client reads the log page by page (log-reader.ts). Once it has read
// everything, it writes (log-writer.ts): changes to the *roster* (the signed list of members), its
// own edits, and the *checkpoints* (snapshots of the log) that the edge asks for.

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
import { EntryOpener } from './entry-opener.ts'
import { LogAdmission } from './log-admission.ts'
import type { LogConnection } from './log-connection.ts'
import { LogConnector } from './log-connector.ts'
import { LogContent } from './log-content.ts'
import { LogReader } from './log-reader.ts'
import { LogWriter } from './log-writer.ts'
import { RosterWriter } from './roster-writer.ts'
import { SchemaGuard } from './schema-guard.ts'
import type { ServerWriter } from './server-writer.ts'
import { SyncCalls } from './sync-calls.ts'
import type { LogSyncOptions, RosterTask } from './sync-types.ts'
import { readVersion, type StoredVersion } from './version-reader.ts'

export class LogSync {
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
  readonly #writer: LogWriter

  constructor(options: LogSyncOptions) {
    const { membership, storedCopy, suite } = options
    const state = this.#state
    const schemaGuard = new SchemaGuard(options)
    const syncCalls = new SyncCalls(storedCopy)

    this.#options = options
    this.#rosterWriter = new RosterWriter(options)
    this.#opener = new EntryOpener(suite.hash, membership, storedCopy)

    // Connecting
    this.#admission = new LogAdmission({ ...options, state, rosterWriter: this.#rosterWriter })
    this.#connections = new LogConnector({
      ...options,
      state,
      beginAttempt: () => this.#admission.beginConnection(),
      onFrame: (connection, frame) => this.#receive(connection, frame),
      onDisconnect: () => this.#writer.cancelScheduledAppend(),
      onPermanentRefusal: (error) => this.#rosterWriter.rejectTasks(error),
    })

    // Writing
    this.#writer = new LogWriter(options, {
      state,
      schemaGuard,
      syncCalls,
      opener: this.#opener,
      connections: this.#connections,
      rosterWriter: this.#rosterWriter,
    })

    // Reading
    this.#reader = new LogReader({
      ...options,
      state,
      schemaGuard,
      content: new LogContent(membership, storedCopy, this.#opener),
      admission: this.#admission,
      rosterWriter: this.#rosterWriter,
      editWriter: this.#writer.editWriter,
      syncCalls,
      onCaughtUp: (connection) => this.#writer.sendDueChanges(connection),
    })

    this.enqueue(() => membership.openKeys()).catch(options.onError)
  }

  // ---- connecting and reading -------------------------------------------------------------------

  connect(): void {
    this.#connections.connect()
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
        this.#writer.receiveCheckpointRequest(connection, frame.number)
        break
      default:
        this.#options.onLiveFrame(frame)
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

  /** Sends the roster changes and edits that are due. With `isUrgent`, all edits are due. */
  sendDue({ isUrgent = false } = {}): Promise<void> {
    return this.#writer.sendDue({ isUrgent })
  }

  /** Call this after adding an edit to the stored copy. */
  scheduleAppend(): void {
    this.#writer.scheduleAppend()
  }

  /** Resolves once we have read what the edge has now, and our edits so far are in the log. */
  sync(signal: AbortSignal): Promise<void> {
    return this.#writer.sync(signal)
  }

  /** How the application's server writes, since it has no Y.Doc to edit. */
  get serverWriter(): ServerWriter {
    return this.#writer.serverWriter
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

  /** The code of what keeps us from reading the log, or else from appending our edits. */
  get problem(): SyncProblem | undefined {
    return this.#state.connectionProblem ?? this.#writer.problem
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
    return this.#writer.checkpointUpload
  }

  /** True if this client may append edits to the log. */
  get mayAppend(): boolean {
    return this.#writer.mayAppend
  }

  /** True if our edits may go to others. They may not while a thief could know the current keys. */
  get mayShareEdits(): boolean {
    return this.#writer.mayShareEdits
  }
}
