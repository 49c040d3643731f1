// Keeps this device's copy of a document's log of encrypted edits in sync with the edge's. Each
// replica (replica.ts) has one `LogSync`, which owns the socket and the timer.
//
// After connecting, the client reads the log page by page (log-reader.ts). From then on it writes
// changes to the roster of members (roster-writer.ts), its own edits (edit-writer.ts), and the
// snapshots, or *checkpoints*, that the edge asks for (checkpoint-writer.ts). An edit is *pending*
// until we have read it back from the log.
//
// Cryptography is asynchronous, so all of this runs as tasks in a single queue. A task that fails
// ends the connection, and the next connection resumes from what the device has stored.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { SerialQueue } from '../../protocol/core/base/promises.ts'
import { earliestAppendAtMs } from '../../protocol/documents/append-schedule.ts'
import type { LogEntry } from '../../protocol/documents/entry.ts'
import {
  type DocumentFrame,
  parsePage,
  type RequestResult,
} from '../../protocol/documents/frames.ts'
import {
  type Interruption,
  PROBLEM_BY_RESULT,
  type SyncProblem,
  type SyncRefusal,
  SyncState,
} from '../../protocol/documents/sync-state.ts'
import type { Alarm } from '../core/index.ts'
import { CheckpointWriter } from './checkpoint-writer.ts'
import { EditWriter } from './edit-writer.ts'
import { LogAdmission } from './log-admission.ts'
import { LogConnection } from './log-connection.ts'
import { LogContent, type MergedLog, type StoredVersion } from './log-content.ts'
import { LogReader } from './log-reader.ts'
import { problemError } from './problems.ts'
import { RosterWriter } from './roster-writer.ts'
import { SchemaGuard } from './schema-guard.ts'
import { SyncCalls } from './sync-calls.ts'
import { toProblem } from './sync-errors.ts'
import type { LogSocket, LogSyncOptions, RosterTask } from './sync-types.ts'

export class LogSync {
  readonly #options: LogSyncOptions
  readonly #state = new SyncState()
  readonly #tasks = new SerialQueue()
  readonly #content: LogContent
  readonly #schemaGuard: SchemaGuard
  readonly #syncCalls: SyncCalls
  readonly #rosterWriter: RosterWriter
  readonly #admission: LogAdmission
  readonly #reader: LogReader
  readonly #checkpoints: CheckpointWriter
  readonly #editWriter: EditWriter
  #socket: LogSocket | undefined
  #connection: LogConnection | undefined
  /** Wakes us for the next append while we are connected, and for the next connection otherwise. */
  #alarm: Alarm | undefined
  #isClosed = false

  constructor(options: LogSyncOptions) {
    const state = this.#state
    const content = new LogContent(options.suite.hash, options.membership, options.device)
    const syncCalls = new SyncCalls(options.device)
    const rosterWriter = new RosterWriter(options)
    const interrupt = (interruption: Interruption) => this.#interrupt(interruption)
    const shared = { ...options, state, content, syncCalls, rosterWriter, interrupt }

    this.#options = options
    this.#content = content
    this.#syncCalls = syncCalls
    this.#rosterWriter = rosterWriter
    this.#schemaGuard = new SchemaGuard(options, content)
    this.#admission = new LogAdmission(shared)
    this.#reader = new LogReader({
      ...shared,
      admission: this.#admission,
      schemaGuard: this.#schemaGuard,
      onCaughtUp: (connection) => this.#sendDueChanges(connection),
    })
    this.#checkpoints = new CheckpointWriter({
      ...shared,
      tasks: this.#tasks,
      mayWrite: () => state.isCurrent && this.maySend,
      onFailure: (error, connection) => this.#handleTaskFailure(error, connection),
      onFinished: () => void this.sendDue(),
    })
    this.#editWriter = new EditWriter({ ...shared, checkpoints: this.#checkpoints })

    this.#tasks.run(() => options.membership.openKeys()).catch(options.onError)
  }

  // ---- connecting and reading -------------------------------------------------------------------

  connect(): void {
    this.#socket = this.#options.connect({
      beginAttempt: () => {
        this.#admission.startConnection()
        this.#connection = new LogConnection((frame, responseBytes) =>
          this.#socket?.send(frame, responseBytes),
        )

        return this.#admission.buildReadFrame()
      },
      onFrame: (frame) => this.#receive(frame),
      onLost: (refusal) =>
        refusal ? this.#interrupt({ problem: 'refused', refusal }) : this.#handleConnectionLoss(),
    })
  }

  #receive(frame: DocumentFrame): void {
    const connection = this.#connection

    if (!connection?.isOpen) {
      return
    }

    switch (frame.kind) {
      case 'result':
        connection.receiveResult(frame)
        break
      case 'page':
        this.#receivePage(connection, frame.payload)
        break
      case 'denied':
        void this.enqueue(() => this.#admission.handleDenial(connection, frame), connection)
        break
      case 'checkpointWanted':
        this.#checkpoints.handleRequest(connection, frame.number)
        break
      default:
        this.#options.onLiveFrame(frame)
    }
  }

  #receivePage(connection: LogConnection, payload: Uint8Array): void {
    const { appends, time } = this.#options
    connection.countReceivedPage()

    if (this.#state.isCurrent) {
      appends.recordNewEntry(time.nowMs())
    }

    void this.enqueue(() => this.#reader.read(connection, parsePage(payload)), connection)
  }

  /**
   * Downloads the newest version that the edge had stored by this date. Resolves to undefined if
   * the connection is lost first.
   */
  readVersion(dateMs: number): Promise<StoredVersion | undefined> {
    return this.#tasks.run(async () => {
      const connection = this.#connection
      if (connection === undefined || !this.isSynced) {
        return undefined
      }

      try {
        return await this.#content.readVersion(connection, dateMs)
      } catch (error) {
        const problem = toProblem(error)
        if (problem === 'unverified') {
          throw problemError(problem)
        }

        if (problem !== undefined) {
          throw error
        }

        if (connection.isOpen) {
          this.#interrupt({})
        }

        return undefined
      }
    })
  }

  // ---- writing ----------------------------------------------------------------------------------

  /** Sends a frame that has no response, such as a live edit. It is dropped while disconnected. */
  send(frame: Uint8Array): void {
    this.#connection?.send(frame)
  }

  /**
   * Sends the roster changes and edits that are due. With `isUrgent`, pending updates are appended
   * immediately.
   */
  sendDue({ isUrgent = false } = {}): Promise<void> {
    const connection = this.#connection
    if (connection === undefined) {
      return this.#tasks.settled()
    }

    return this.enqueue(() => this.#sendDueChanges(connection, { isUrgent }), connection)
  }

  /** Sends the next roster change if there is one, and otherwise the edits that are due. */
  async #sendDueChanges(connection: LogConnection, { isUrgent = false } = {}): Promise<void> {
    const { device, time } = this.#options
    if (!this.#state.isCurrent || connection.isBehind) {
      return
    }

    // After a change of the roster, the edge sends a page, and reading that brings us back here.
    if ((await this.#rosterWriter.appendNextChange(connection)) === 'must-read') {
      return
    }

    const mustNotWait = this.#editWriter.isSyncWaiting(connection) || isUrgent
    const isDue = mustNotWait || this.#editWriter.dueAtMs <= time.nowMs()
    if (isDue && device.pending.size > 0 && this.mayAppend) {
      await this.#editWriter.append(connection, { isUrgent: mustNotWait })
    }

    this.scheduleAppend()
    await this.#syncCalls.resolveFinished(connection)
  }

  /** Sets the alarm for the next append. */
  scheduleAppend(): void {
    const { device, time } = this.#options
    if (!this.#state.isCurrent || !this.mayAppend) {
      return
    }

    const atMs = Math.max(this.#editWriter.dueAtMs, earliestAppendAtMs(time.nowMs()))
    const alarmAtMs = this.#alarm?.atMs ?? Number.POSITIVE_INFINITY
    if (device.pending.size > 0 && atMs < alarmAtMs) {
      this.#setAlarm(atMs, () => void this.sendDue())
    }
  }

  /**
   * Resolves once this client has read what the edge has now, and has found the edits that are
   * pending now in the log. It keeps trying, across connections, until the signal aborts.
   */
  async sync(signal: AbortSignal): Promise<void> {
    // The caller may be a Yjs observer, which runs before Yjs reports the edit to us. Waiting for a
    // microtask makes sure that this edit is pending, and so is covered by the call.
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
   * Accepts roster entries from a peer and uploads them immediately. The edge would reject our
   * edits if they referred to a roster version that it does not have.
   */
  addRoster(
    entries: readonly Uint8Array[],
    isAllowed: (entry: LogEntry) => boolean,
  ): Promise<void> {
    const { membership } = this.#options
    return this.enqueue(async () => {
      if (this.#rosterWriter.hasConflict) {
        return
      }

      const { version } = membership.roster
      await membership.add(entries, isAllowed)

      const connection = this.#connection
      if (!connection || !this.#state.isCurrent || membership.roster.version === version) {
        return
      }

      void this.enqueue(() => this.#rosterWriter.upload(connection, version), connection)
    })
  }

  // ---- writing for the application's server, which never applies the content --------------------

  /**
   * Makes one attempt to append an edit. Resolves to true if the edge has stored it, and to false
   * if a later attempt may succeed.
   */
  async tryAppend(update: Uint8Array): Promise<boolean> {
    const connection = this.#connection
    let result: RequestResult | undefined
    await this.enqueue(async () => {
      const isReady = connection !== undefined && this.#state.isCurrent && !connection.isBehind
      if (isReady && !this.#checkpoints.wouldBeDisplacedBy(update)) {
        result = await this.#content.append(connection, update, this.#options.schema)
      }
    }, connection)

    const problem = result && PROBLEM_BY_RESULT[result]
    if (problem !== undefined) {
      throw problemError(problem)
    }

    return result === 'ok'
  }

  /** Returns true, once per request, if the edge has asked for a new checkpoint. */
  takeCheckpointRequest(): boolean {
    return this.#checkpoints.takeRequest()
  }

  /** Makes one attempt to replace the checkpoint `base`. If that fails, the edge asks again. */
  async offerCheckpoint(base: number, merged: MergedLog): Promise<void> {
    if (this.#connection !== undefined) {
      this.#checkpoints.start(this.#connection, base, merged)
    }

    await this.checkpointUpload
  }

  // ---- status -----------------------------------------------------------------------------------

  /** True once the current connection has read the whole log. */
  get isSynced(): boolean {
    return this.#state.isSynced
  }

  get problem(): SyncProblem | undefined {
    if (this.#state.readProblem !== undefined) {
      return this.#state.readProblem
    }

    if (this.#schemaGuard.hasNewerSchema) {
      return 'version-mismatch'
    }

    // The remaining problems only matter while we have edits to upload.
    const { device, membership, appends, time } = this.#options
    if (device.pending.size === 0) {
      return undefined
    }

    if (!membership.isWriter) {
      return 'read-only'
    }

    // We upload again whatever another writer's snapshot has left out, but only so much per day.
    return appends.isRepairPaused(time.nowMs()) ? 'quota' : this.#state.writeProblem
  }

  /**
   * Like `problem`, but while we are not synced it leaves out problems that we infer from stored
   * data. A stored role, for example, may have changed since the last connection.
   */
  get confirmedProblem(): SyncProblem | undefined {
    return this.isSynced ? this.problem : this.#state.readProblem
  }

  /** Why the document is not connected, if that is known. */
  get cause(): unknown {
    return this.#socket?.cause ?? this.refusal?.error
  }

  /** How many pages and parts of blobs have arrived on the current connection. */
  get progress(): number {
    return this.#connection?.progress ?? 0
  }

  /** Resolves when all currently queued tasks have finished. */
  get idle(): Promise<void> {
    return this.#tasks.settled()
  }

  /** The error with which the last connection was refused, until a later one works. */
  get refusal(): SyncRefusal | undefined {
    return this.#state.refusal
  }

  get isDeletedForGood(): boolean {
    return this.#state.isDeletedForGood
  }

  get isClosed(): boolean {
    return this.#isClosed
  }

  /** True while the application waits for a change of the members. */
  get isChangingRoster(): boolean {
    return this.#rosterWriter.hasTasks
  }

  /** The edge's answer to our automatic replacement of the document's keys, if we tried one. */
  get rotationResult(): RequestResult | undefined {
    return this.#rosterWriter.rotationResult
  }

  /** Set while this client writes a checkpoint. It resolves when that ends, and never rejects. */
  get checkpointUpload(): Promise<void> | undefined {
    return this.#checkpoints.upload
  }

  get mayAppend(): boolean {
    const { membership, device } = this.#options
    return membership.isWriter && !device.isRosterOnly && !this.#schemaGuard.hasNewerSchema
  }

  /** True if this client's edits may go to other clients, live or over links. */
  get maySend(): boolean {
    return this.mayAppend && !this.#options.membership.mustRotate
  }

  // ---- failing and disconnecting ----------------------------------------------------------------

  /**
   * Queues a task. It is skipped if its connection has closed in the meantime. If the task fails,
   * its connection is closed and reopened.
   */
  enqueue(task: () => Promise<unknown>, connection?: LogConnection): Promise<void> {
    return this.#tasks.run(async () => {
      try {
        const isObsolete = connection !== undefined && !connection.isOpen
        if (!isObsolete) {
          await task()
        }
      } catch (error) {
        this.#handleTaskFailure(error, connection)
      }

      this.#options.onChange()
    })
  }

  #handleTaskFailure(error: unknown, connection: LogConnection | undefined): void {
    const problem = toProblem(error)
    if (problem === 'internal') {
      this.#options.onError(error)
    }

    if (connection?.isOpen) {
      this.#interrupt({ problem })
    }
  }

  /** Disconnects, and connects again later unless the problem is permanent. */
  #interrupt(interruption: Interruption): void {
    const { refusal } = interruption
    const next = this.#state.recordInterruption(interruption)
    this.#disconnect()

    if (refusal?.isPermanent) {
      this.#rosterWriter.rejectTasks(refusal.error)
    }

    if (next.kind === 'reconnect') {
      this.#setAlarm(this.#options.time.nowMs() + next.waitMs, () => this.connect())
    }
  }

  close(): void {
    this.#isClosed = true
    this.#disconnect()
    this.#rosterWriter.rejectTasks(new WaypostError('closed', 'this document is closed'))
  }

  #disconnect(): void {
    this.#alarm?.cancel()
    this.#alarm = undefined
    this.#socket?.close()
    this.#socket = undefined
    this.#handleConnectionLoss()
  }

  #handleConnectionLoss(): void {
    this.#state.markUnsynced()
    this.#connection?.close()
    this.#options.onEdgeLost()
    this.#options.onChange()
  }

  #setAlarm(atMs: number, run: () => void): void {
    if (this.#isClosed) {
      return
    }

    this.#alarm?.cancel()
    this.#alarm = this.#options.time.setAlarm(atMs, () => {
      this.#alarm = undefined
      run()
    })
  }
}
