// Keeps this device's copy of a document's *log* (its sequence of encrypted edits) in sync with the
// edge's. Each replica (replica.ts) has one `LogSync`. The edge sends the log in batches called
// *pages*, and an update is *pending* until we have seen it in one of them.
//
// After connecting, the client reads pages until it has the whole log, and uploads any roster
// entries that the edge lacks. From then on it appends pending updates in batches, carries out
// membership changes, and writes a checkpoint when the edge asks for one.
//
// Cryptography is asynchronous, so all of this runs as tasks in a single queue. A task that fails
// ends the connection, and the next connection resumes from what the device has stored.
//
// The *roster* is the signed list of members, and its *version* is its number of entries. An
// *envelope* in it holds the document's keys for one member. A *checkpoint* is a snapshot that
// replaces the beginning of the log. A *group* is a member that all users with one role in a room
// share. An *opaque* log belongs to the application's server, which never applies the content.

import { backoffMs } from '../../protocol/core/base/backoff.ts'
import { equalBytes } from '../../protocol/core/base/bytes.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { orAborted, SerialQueue } from '../../protocol/core/base/promises.ts'
import { encodeLogEntry, type LogEntry, splitIntoRuns } from '../../protocol/documents/entry.ts'
import {
  DENIALS,
  type Denial,
  type DocumentFrame,
  type LogPage,
  parsePage,
  type RequestResult,
  readFrame,
} from '../../protocol/documents/frames.ts'
import { CHUNK_BYTES, DOCUMENT_RETRY_MS } from '../../protocol/documents/limits.ts'
import { IN_NEXT_ENTRY } from '../../protocol/documents/waiting-edit.ts'
import type { Alarm } from '../core/index.ts'
import type { GroupAccess } from './access-types.ts'
import { Coverage } from './coverage.ts'
import { type InTurn, LogConnection, SyncFailure } from './log-connection.ts'
import { LogContent, type MergedLog, type StoredVersion } from './log-content.ts'
import { type DocumentProblem, problemError } from './problems.ts'
import { SchemaGuard } from './schema-guard.ts'
import {
  deniedKeyRefusal,
  missingKeysRefusal,
  PROBLEM_BY_RESULT,
  refusedChangeError,
  replacedRefusal,
  toProblem,
} from './sync-errors.ts'
import type { LogSocket, LogSyncOptions, Refusal, RosterTask } from './sync-types.ts'

/** The delay before the first edit after a pause is appended. */
const APPEND_DELAY_MS = 300

/** A call of `sync()` that has not resolved yet. */
interface SyncRequest {
  /** The edits that were pending at the time of the call, and those that the log has lost since. */
  readonly edits: Coverage
  /** True once the edge has answered a request that we sent after the call. */
  isAnswered: boolean
  resolve(): void
}

/** Ends the upload of a checkpoint that the edge no longer wants. */
class UnwantedCheckpoint extends Error {}

/** The pause before reconnecting, after a task has ended the connection without a problem. */
const RESTART_MS = 1_000
/**
 * A room's document gets its key from the application's server. If the server returns the key that
 * the edge has just denied this many times in a row, we pause before asking again.
 */
const RENEWALS_MAX = 4
/**
 * How long a client waits after the edge has refused its checkpoint, because merging is expensive.
 * Edits are stored meanwhile, and report the problem themselves once they no longer fit.
 */
const CHECKPOINT_RETRY_MS = 300_000

export class LogSync {
  /** True once the current connection has read the whole log. */
  isSynced = false
  /** True if the edge has said that the document's deletion can no longer be undone. */
  isDeletedForGood = false
  isClosed = false
  /** Why the edge or `token()` refused the socket, while the problem is `refused`. */
  refusal: Refusal | undefined
  /**
   * The edge's answer to this admin's last attempt to rotate the keys. It is `not-allowed` if the
   * token is read-only.
   */
  rotationResult: RequestResult | undefined
  /** Set while this client writes a checkpoint. It resolves when that ends, and never rejects. */
  checkpointWritten: Promise<void> | undefined
  readonly rosterTasks = new Set<RosterTask>()
  readonly #options: LogSyncOptions
  readonly #content: LogContent
  readonly #schemaGuard: SchemaGuard
  readonly #tasks = new SerialQueue()
  #socket: LogSocket | undefined
  #connection: LogConnection | undefined
  #alarm: Alarm | undefined
  /**
   * True while the client has read everything. Unlike `isSynced`, it is reset while a new roster or
   * checkpoint is being read.
   */
  #isCurrent = false
  readonly #syncRequests = new Set<SyncRequest>()
  /** True while this client authenticates with its invitation instead of its own key. */
  #usesInvitation = false
  /**
   * The reasons for which the edge has denied our access keys on this connection. Their number
   * selects the next key to try: our own comes first, then that of each identity that this one has
   * replaced, and finally our own again.
   */
  #denials: (Denial | undefined)[] = []
  /** How often we have asked for a room's key since we got a new one, or the edge accepted ours. */
  #keyRequestCount = 0
  /** Why the last connection was ended. It is cleared when a page has been read. */
  #readProblem: DocumentProblem | undefined
  /** Why the edge refused our last edit. */
  #writeProblem: DocumentProblem | undefined
  #checkpointRetryAtMs = 0
  /**
   * The seq of the checkpoint that the edge has asked us to replace. Only an opaque log sets it,
   * because it cannot build a checkpoint itself. Its reader does, after `takeCheckpointRequest`.
   */
  #requestedBase: number | undefined
  /**
   * Set when roster entries from a peer conflict with the edge's, and cleared once the edge's
   * roster has been read. Meanwhile we accept no entries from peers, who could otherwise repeat the
   * conflict forever.
   */
  #hasConflict = false

  constructor(options: LogSyncOptions) {
    this.#options = options
    this.#content = new LogContent(options.suite.hash, options.membership, options.device)
    this.#schemaGuard = new SchemaGuard(options, this.#content)
    this.#tasks.run(() => options.membership.openKeys()).catch(options.failed)
  }

  // ---- status -----------------------------------------------------------------------------------

  get problem(): DocumentProblem | undefined {
    if (this.#readProblem !== undefined) {
      return this.#readProblem
    }

    if (this.#schemaGuard.hasNewerSchema) {
      return 'version-mismatch'
    }

    const { device, membership, appends, time } = this.#options
    const writeProblem = appends.isRepairPaused(time.nowMs()) ? 'quota' : this.#writeProblem
    const problem = membership.isWriter ? writeProblem : 'read-only'

    return device.pending.size > 0 ? problem : undefined
  }

  /**
   * Like `problem`, but while we are not synced it leaves out problems that we infer from stored
   * data. A stored role, for example, may have changed since the last connection.
   */
  get confirmedProblem(): DocumentProblem | undefined {
    return this.isSynced ? this.problem : this.#readProblem
  }

  /** Why the document is not connected, if that is known. */
  get cause(): unknown {
    return this.#socket?.cause ?? this.refusal?.error
  }

  /** How many pages and parts of blobs have arrived on the current connection. */
  get progress(): number {
    const connection = this.#connection
    return connection ? connection.pages.received + connection.downloadedParts : 0
  }

  /** Resolves when all currently queued tasks have finished. */
  get idle(): Promise<void> {
    return this.#tasks.settled()
  }

  /** The `read` frame that requests everything this device is missing. */
  get readFrame(): Uint8Array {
    return this.#readFrom(this.#options.membership.roster.version)
  }

  /**
   * Builds a `read` frame for the roster from this version on. It presents our invitation while we
   * use one. After the n-th denial it presents the n-th former identity, and otherwise our own key.
   */
  #readFrom(version: number): Uint8Array {
    const { membership, device } = this.#options
    const invitation = this.#usesInvitation ? membership.invitation : undefined
    const formerKeys = membership.former[this.#denials.length - 1]
    const { accessKey } = invitation ?? formerKeys ?? membership.self

    return readFrame({ ...device.position, accessKey, version, base: device.base })
  }

  // ---- what the replica asks for ----------------------------------------------------------------

  connect(): void {
    this.#socket = this.#options.connect({
      connecting: () => {
        this.#denials = []
        this.#connection = new LogConnection((frame, responseBytes) =>
          this.#socket?.send(frame, responseBytes),
        )

        return this.readFrame
      },
      received: (frame) => this.#receive(frame),
      lost: (refusal) => (refusal ? this.#pause('refused', refusal) : this.#lost()),
    })
  }

  send(frame: Uint8Array): void {
    this.#connection?.send(frame)
  }

  /** Queues a task. If the task fails, its connection is closed and reopened. */
  enqueue(task: () => Promise<unknown>, connection?: LogConnection): Promise<void> {
    return this.#tasks.run(async () => {
      try {
        if (connection?.isOpen !== false) {
          await task()
        }
      } catch (error) {
        this.#taskFailed(error, connection)
      }

      this.#options.changed()
    })
  }

  #taskFailed(error: unknown, connection: LogConnection | undefined): void {
    const problem = toProblem(error)
    if (problem === 'internal') {
      this.#options.failed(error)
    }

    if (connection?.isOpen) {
      this.#pause(problem)
    }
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
        if (problem !== undefined) {
          throw problem === 'unverified' ? problemError(problem) : error
        }

        if (connection.isOpen) {
          this.#pause(undefined)
        }

        return undefined
      }
    })
  }

  /**
   * Makes one attempt to append an edit to an opaque log. Resolves to true if the edge has stored
   * it, and to false if a later attempt may succeed.
   */
  async tryAppend(update: Uint8Array): Promise<boolean> {
    const connection = this.#connection
    let result: RequestResult | undefined
    await this.enqueue(async () => {
      const isReady = connection !== undefined && this.#isCurrent && !connection.isBehind
      if (isReady && !this.#wouldDisplaceCheckpoint(update)) {
        result = await this.#content.append(connection, update, this.#options.schema)
      }
    }, connection)

    const problem = result && PROBLEM_BY_RESULT[result]
    if (problem !== undefined) {
      throw problemError(problem)
    }

    return result === 'ok'
  }

  /**
   * Returns true, once per request, if the edge has asked for a new checkpoint of an opaque log.
   */
  takeCheckpointRequest(): boolean {
    const { device, time } = this.#options
    const isRequested = this.#requestedBase === device.base && this.checkpointWritten === undefined
    this.#requestedBase = undefined

    return isRequested && time.nowMs() >= this.#checkpointRetryAtMs
  }

  /** Makes one attempt to replace the checkpoint `base`. If that fails, the edge asks again. */
  async offerCheckpoint(base: number, merged: MergedLog): Promise<void> {
    if (this.#connection !== undefined) {
      this.#startCheckpoint(this.#connection, base, merged)
    }

    await this.checkpointWritten
  }

  /**
   * Resolves once this client has read what the edge has now, and has found the edits that are
   * pending now in the log. It keeps trying, across connections, until the signal aborts.
   */
  async sync(signal: AbortSignal): Promise<void> {
    // The caller may be a Yjs observer, which runs before Yjs reports the edit to us. Waiting for a
    // microtask makes sure that this edit is pending, and so is covered by the call.
    await Promise.resolve()

    const { promise, resolve } = Promise.withResolvers<void>()
    const request = { edits: new Coverage(), isAnswered: false, resolve }
    this.#addPendingEdits([request])
    this.#syncRequests.add(request)
    void this.sendDue()

    await orAborted(promise, signal).finally(() => this.#syncRequests.delete(request))
  }

  #addPendingEdits(requests: Iterable<SyncRequest>): void {
    for (const { edits } of requests) {
      for (const { coverage } of this.#options.device.pending.values()) {
        edits.add(coverage)
      }
    }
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
      if (this.#hasConflict) {
        return
      }

      const { version } = membership.roster
      await membership.add(entries, isAllowed)

      const connection = this.#connection
      if (!connection || !this.#isCurrent || membership.roster.version === version) {
        return
      }

      void this.enqueue(() => this.#uploadRoster(connection, version), connection)
    })
  }

  /** Sets the alarm for the next append. */
  schedule(): void {
    const { device, time } = this.#options
    if (!this.#isCurrent || !this.mayAppend) {
      return
    }

    const atMs = Math.max(this.#dueAtMs, time.nowMs() + APPEND_DELAY_MS)
    const alarmAtMs = this.#alarm?.atMs ?? Number.POSITIVE_INFINITY
    if (device.pending.size > 0 && atMs < alarmAtMs) {
      this.#setAlarm(atMs, () => void this.sendDue())
    }
  }

  close(): void {
    this.isClosed = true
    this.#disconnect()

    for (const { reject } of this.rosterTasks) {
      reject(new WaypostError('closed', 'this document is closed'))
    }
  }

  get #dueAtMs(): number {
    const { appends, time, schema } = this.#options
    // Members learn of a newer data model only from the `schema` of a log entry. If ours is newer
    // than any in the log, we must append an entry ourselves, instead of leaving our edits to
    // another writer, so that outdated members stop writing.
    const needsOwnEntry = schema > 0 && schema > this.#content.schema
    return appends.nextAppendAtMs(time.nowMs(), { needsOwnEntry })
  }

  get mayAppend(): boolean {
    const { membership, device } = this.#options
    return membership.isWriter && !device.isRosterOnly && !this.#schemaGuard.hasNewerSchema
  }

  /** True if this client's edits may go to other clients, live or over links. */
  get maySend(): boolean {
    return this.mayAppend && !this.#options.membership.mustRotate
  }

  // ---- reading ----------------------------------------------------------------------------------

  #receive(frame: DocumentFrame): void {
    const connection = this.#connection
    const { kind, number, payload } = frame

    if (!connection?.isOpen) {
      return
    }

    switch (kind) {
      case 'result':
        connection.receiveResult(frame)
        break
      case 'page':
        this.#receivePage(connection, payload)
        break
      case 'denied':
        void this.enqueue(() => this.#tryNextKey(connection, frame), connection)
        break
      case 'checkpointWanted':
        this.#startCheckpoint(connection, number)
        break
      default:
        this.#options.live(frame)
    }
  }

  #receivePage(connection: LogConnection, payload: Uint8Array): void {
    const { appends, time } = this.#options
    connection.pages.received++

    if (this.#isCurrent) {
      appends.logGrew(time.nowMs())
    }

    void this.enqueue(() => this.#read(connection, parsePage(payload)), connection)
  }

  /** Reads a page: first its roster, then our keys in that roster, and finally its content. */
  async #read(connection: LogConnection, page: LogPage): Promise<void> {
    const { membership } = this.#options
    const { roster } = membership
    connection.pages.read++

    if (!page.isLast) {
      this.#isCurrent = false
    }

    // First catch up with the edge's roster, asking for more pages if necessary. Then check that
    // both have the same hash at that version, which proves that they have the same entries.
    if (!(await membership.add(page.roster))) {
      throw this.#rosterFailure('unverified')
    }

    if (page.version > roster.version) {
      return connection.requestPage(this.readFrame)
    }

    if (!equalBytes(roster.hashAt(page.version), page.rosterHash)) {
      throw this.#rosterFailure('unverified')
    }

    membership.confirm(page.version)
    this.#options.appends.setEpoch(roster.epoch)

    if (roster.isDeleted) {
      this.isDeletedForGood = page.isFinal === true
      return this.#readDeleted(connection, page)
    }

    // An entry can arrive without its envelopes. If the edge has some that we lack, we read those
    // entries again.
    const hasEdgeMoreEnvelopes =
      page.version === roster.version && page.completeVersion > roster.completeVersion
    if (hasEdgeMoreEnvelopes) {
      return connection.send(this.#readFrom(roster.completeVersion))
    }

    if (membership.lacksEnvelope) {
      return this.#pause('refused', missingKeysRefusal())
    }

    if (this.#usesInvitation) {
      return this.#join(connection, page)
    }

    // If a former identity of this user is still a member, we take its place first.
    const takeOver = await membership.takeOver()
    if (takeOver !== undefined) {
      return this.#takeOver(connection, page, takeOver)
    }

    // We have no keys for the current epoch. A room's user asks the application's server for them,
    // and anybody else has been removed.
    if (membership.keys === undefined && membership.group !== undefined) {
      return this.#renewGroup(connection, membership.group, page.version)
    }

    if (membership.keys === undefined) {
      throw new SyncFailure('removed')
    }

    this.#keyRequestCount = 0
    await this.#readContent(connection, page)
  }

  /** Applies a page's entries. After the last page, the client is synced and starts to write. */
  async #readContent(connection: LogConnection, page: LogPage): Promise<void> {
    const { membership, device } = this.#options
    const { roster } = membership

    // A removal has invalidated rows that we had accepted, so we read the log from its beginning.
    if (this.#content.hasVoidRows) {
      device.dropHarmful()
      device.restart()
      this.#addPendingEdits(this.#syncRequests)
      throw new SyncFailure()
    }

    const updates = await this.#content.read(connection, page)
    this.#readProblem = undefined
    this.refusal = undefined
    this.#reviewPendingEdits(page)
    this.#options.apply(updates)

    if (!page.isLast) {
      return connection.requestPage(this.readFrame)
    }

    if (membership.group !== undefined) {
      this.#schemaGuard.checkRoomLog()
    }

    // The edge may lack roster entries or envelopes that we have.
    if (page.version < roster.version) {
      return this.#uploadRoster(connection, page.version)
    }

    if (page.completeVersion < roster.completeVersion) {
      await connection.append(roster.entries[page.completeVersion] as LogEntry)
    }

    connection.check()
    this.#isCurrent = true
    this.isSynced = true
    this.#setConflict(false)
    await this.#sendDueChanges(connection)
  }

  /**
   * Handles a page of a deleted document. If a former identity of this user is a member, we still
   * take its place, so that the new identity can undelete the document later. Then we undelete it
   * if that was requested, and otherwise stop syncing.
   */
  async #readDeleted(connection: LogConnection, page: LogPage): Promise<void> {
    const { membership } = this.#options

    const takeOver = membership.lacksEnvelope ? undefined : await membership.takeOver()
    if (takeOver !== undefined) {
      return this.#takeOver(connection, page, takeOver)
    }

    const undeletion = await membership.undelete()
    const result = undeletion && (await connection.append(undeletion))
    if (result === 'ok' || result === 'stale') {
      return connection.send(this.readFrame)
    }

    if (result === 'quota') {
      throw new SyncFailure(result)
    }

    this.#pause('deleted', { error: problemError('deleted'), isPermanent: true })
  }

  /**
   * Updates the schedule, the waiting `sync()` calls and the write problem after a page was read.
   */
  #reviewPendingEdits(page: LogPage): void {
    const { device, appends } = this.#options
    if (page.checkpoint.length > 0) {
      appends.compacted()
    }

    // Whatever the new log lacks has become pending again.
    if (page.isRestart || page.checkpoint.length > 0) {
      this.#addPendingEdits(this.#syncRequests)
    }

    // If no edit is waiting for our next entry, the last refusal no longer matters. That happens
    // when another writer has appended the edits that the edge refused to take from us.
    if ([...device.pending.values()].every(({ dueAtMs }) => dueAtMs !== IN_NEXT_ENTRY)) {
      this.#writeProblem = undefined
    }
  }

  // ---- gaining access ---------------------------------------------------------------------------

  /** Uses the invitation with which we have read the roster, and then reads as a member. */
  async #join(connection: LogConnection, page: LogPage): Promise<void> {
    const { membership } = this.#options
    await this.#uploadRoster(connection, page.version)

    const entry = await membership.join()
    const result = entry && (await connection.append(entry))
    if (result === 'quota') {
      throw new SyncFailure(result)
    }

    // After `stale`, we read the newer roster and try again. Any other answer ends the use of the
    // invitation, and a refusal also discards it.
    if (result !== 'stale') {
      this.#usesInvitation = false
    }

    if (result !== 'stale' && result !== 'ok') {
      membership.invitation = undefined
    }

    connection.send(this.readFrame)
  }

  /**
   * Appends the entry that moves a former identity's membership to this one. It always throws to
   * end the connection, because the edge admitted that connection with the former identity's key.
   */
  async #takeOver(connection: LogConnection, page: LogPage, entry: LogEntry): Promise<never> {
    await this.#uploadRoster(connection, page.version)
    const result = await connection.append(entry)

    throw new SyncFailure(
      result === 'not-allowed' ? 'refused' : result && PROBLEM_BY_RESULT[result],
    )
  }

  /** The edge has refused our access key. We try the next one that we have, if any. */
  async #tryNextKey(
    connection: LogConnection,
    { number: version, payload }: DocumentFrame,
  ): Promise<void> {
    const { membership } = this.#options
    const denial = DENIALS[payload[0] ?? 0]
    this.#isCurrent = false

    if (membership.group !== undefined) {
      const hasWrongRole = denial === 'wrong-role'
      return this.#renewGroup(connection, membership.group, hasWrongRole ? undefined : version)
    }

    if (version < membership.roster.version) {
      // The edge cannot know our key yet, because the document is new or the edge has lost data.
      await this.#uploadRoster(connection, version)
    } else if (membership.invitation === undefined) {
      // We try our own key, each former identity's, and our own once more. Then we give up.
      this.#denials.push(denial)
      const formerCount = membership.former.length
      const isLast = formerCount === 0 || this.#denials.length > formerCount + 1

      // If our own key has been replaced, the user is still a member, so the document must stay in
      // the user's list.
      if (isLast && denial === 'replaced') {
        return this.#pause('refused', replacedRefusal())
      }

      if (isLast) {
        const wasMember = this.#denials.some((reason) => reason !== 'unknown')
        throw new SyncFailure(wasMember ? 'removed' : 'refused')
      }
    } else {
      // Another tab may have used the invitation already, so we alternate between the invitation's
      // key and this client's own key.
      if (this.#usesInvitation) {
        membership.invitation = undefined
      }

      this.#usesInvitation = !this.#usesInvitation
    }

    connection.send(this.readFrame)
  }

  /**
   * Called when our key for a room's document is denied or outdated. Fetches the current key from
   * the application's server, and continues reading on the same socket. But if the edge's roster is
   * older than ours, the edge is out of date rather than our key, and a writer uploads the missing
   * entries instead. `edgeVersion` is undefined if the edge has only objected to our role.
   */
  async #renewGroup(
    connection: LogConnection,
    group: GroupAccess,
    edgeVersion: number | undefined,
  ): Promise<void> {
    const { membership } = this.#options
    this.#isCurrent = false
    this.isSynced = false
    this.#options.lost()
    this.#options.changed()

    const isEdgeBehind = edgeVersion !== undefined && edgeVersion < membership.roster.version
    if (isEdgeBehind && membership.isWriter) {
      await this.#uploadRoster(connection, edgeVersion)
      return connection.send(this.readFrame)
    }

    const deniedId = membership.self.id
    this.#keyRequestCount += 1

    try {
      await membership.renewGroup(group)
    } catch (error) {
      if (!(error instanceof WaypostError)) {
        throw error
      }

      connection.check()

      // Right after a revocation, even a new token of a user who is still admitted can be too old.
      // So `token-expired` is worth another attempt.
      const isRefused = error.code === 'not-allowed' && error.cause !== 'token-expired'
      const isPermanent =
        isRefused ||
        error.code === 'deleted' ||
        error.code === 'version-mismatch' ||
        error.reason === 'identity-replaced'
      const waitMs = backoffMs(this.#keyRequestCount - 1, RESTART_MS, DOCUMENT_RETRY_MS)

      return this.#pause('refused', { error, isPermanent }, waitMs)
    }

    connection.check()

    // If the server gave us a different key, we always try it, because keys may be rotated many
    // times in a row. Only getting the denied key again counts towards the limit.
    if (!equalBytes(membership.self.id, deniedId)) {
      this.#keyRequestCount = 0
    } else if (this.#keyRequestCount % RENEWALS_MAX === 0) {
      return this.#pause('refused', deniedKeyRefusal())
    }

    connection.send(this.readFrame)
  }

  /**
   * Uploads the roster entries that the edge lacks. It may lack some if the document is new, or if
   * the edge has lost data.
   */
  async #uploadRoster(connection: LogConnection, version: number): Promise<void> {
    const missing = this.#options.membership.roster.entries.slice(version)

    for (const run of splitIntoRuns(missing)) {
      const result = await connection.appendRun(run)
      if (result === 'stale') {
        return
      }

      if (result !== 'ok') {
        const isOutOfSpace = result === 'over-quota' || result === 'quota'
        const problem = isOutOfSpace ? PROBLEM_BY_RESULT[result] : undefined
        throw this.#rosterFailure(problem ?? 'refused')
      }
    }
  }

  /**
   * Handles a roster that conflicts with the edge's. This is only an error if the conflict remains
   * after dropping the entries that came from peers.
   */
  #rosterFailure(problem: DocumentProblem): SyncFailure {
    if (!this.#options.membership.dropProvisional()) {
      return new SyncFailure(problem)
    }

    this.#setConflict(true)
    return new SyncFailure()
  }

  #setConflict(hasConflict: boolean): void {
    if (this.#hasConflict === hasConflict) {
      return
    }

    this.#hasConflict = hasConflict
    this.#options.conflictChanged(hasConflict)
  }

  // ---- writing ----------------------------------------------------------------------------------

  /** Sends the next roster change if there is one, and otherwise the edits that are due. */
  async #sendDueChanges(connection: LogConnection, { isUrgent = false } = {}): Promise<void> {
    if (!this.#isCurrent || connection.isBehind) {
      return
    }

    // After a change of the roster, the edge sends a page, and reading that brings us back here.
    if (await this.#changeRoster(connection)) {
      return
    }

    const { device, time } = this.#options

    // A waiting `sync()` makes its edits due at once. But until we have read our last entry back,
    // its edits still look unsent, and must not be appended twice.
    const isSyncWaiting =
      connection.hasReadToResult &&
      this.#writeProblem === undefined &&
      [...this.#syncRequests].some((request) => !this.#isLogged(request))
    const isDue = isUrgent || isSyncWaiting || this.#dueAtMs <= time.nowMs()
    if (isDue && device.pending.size > 0 && this.mayAppend) {
      await this.#appendEdits(connection, { isUrgent: isUrgent || isSyncWaiting })
    }

    this.schedule()
    await this.#finishSyncRequests(connection)
  }

  async #appendEdits(
    connection: LogConnection,
    { isUrgent }: { isUrgent: boolean },
  ): Promise<void> {
    const { device, time, appends, membership, schema } = this.#options
    if (appends.isRepairPaused(time.nowMs())) {
      return
    }

    appends.fillEntry(time.nowMs(), { isUrgent })

    const edit = device.nextEdit(IN_NEXT_ENTRY, this.#options.difference())
    if (edit === undefined) {
      return
    }

    if (this.#wouldDisplaceCheckpoint(edit)) {
      appends.postpone(time.nowMs())
      return
    }

    // An admin who has yet to rotate the keys sends nothing, and reports why the rotation failed.
    const requests = [...this.#syncRequests]
    const result = membership.mustRotate
      ? this.rotationResult
      : await this.#content.append(connection, edit, schema)
    this.#writeProblem = result && PROBLEM_BY_RESULT[result]
    appends.appended(time.nowMs(), { isRefused: this.#writeProblem !== undefined })

    for (const request of requests) {
      request.isAnswered ||= result === 'ok'
    }
  }

  /**
   * The edge keeps only one unfinished upload for each client. An edit that may be too large for a
   * single frame would need an upload, and so would discard the checkpoint that we are uploading.
   */
  #wouldDisplaceCheckpoint(edit: Uint8Array): boolean {
    return this.checkpointWritten !== undefined && edit.length > CHUNK_BYTES / 2
  }

  /**
   * Resolves the calls of `sync()` whose edits are in the log. A call also promises that we have
   * everything that the edge had at the time. So it waits for a response to a request that we sent
   * after the call (a barrier, if there was no other), and until we have read all pages that came
   * before that response. Reading those pages leads here again.
   */
  async #finishSyncRequests(connection: LogConnection): Promise<void> {
    const requests = [...this.#syncRequests].filter((request) => this.#isLogged(request))
    if (requests.some(({ isAnswered }) => !isAnswered)) {
      await connection.barrier()
    }

    for (const request of requests) {
      request.isAnswered = true
      if (connection.hasReadToResult) {
        request.resolve()
      }
    }
  }

  #isLogged({ edits }: SyncRequest): boolean {
    const { device } = this.#options
    // Computing the log's coverage is expensive, so we skip it when nothing is pending. A frozen
    // log has discarded its pending updates, so there an empty list does not mean that they were
    // logged.
    return (device.pending.size === 0 && !device.isFrozen) || device.coverage.contains(edits)
  }

  /**
   * Appends the next roster change. Resolves to true if the roster or the log has changed, in which
   * case the edge sends a page.
   */
  async #changeRoster(connection: LogConnection): Promise<boolean> {
    const { membership, device, dateMs } = this.#options
    const append = (entry: LogEntry) =>
      connection.append(entry, { unreadSeq: device.position.seq + 1 })
    const isChange = (result?: RequestResult) => result === 'ok' || result === 'stale'

    // Joining and rotating the keys happen without a call from the application.
    const automatic = (await membership.join()) ?? (await membership.remove(undefined, dateMs()))
    const automaticResult = automatic && (await append(automatic))
    this.rotationResult = automatic?.kind === 'remove' ? automaticResult : undefined

    if (isChange(automaticResult)) {
      return true
    }

    // The edge has refused the invitation for good, so we stop trying it.
    if (automatic?.kind === 'join' && automaticResult !== 'quota') {
      membership.invitation = undefined
    }

    // The application's changes wait until the edge has confirmed our whole roster. Otherwise a
    // member could send us a `leave` entry that the edge never gets. Removing that member would
    // then seem unnecessary, and the call would succeed without effect.
    if (!membership.isConfirmed) {
      return false
    }

    for (const task of this.rosterTasks) {
      const entry = await task.build().catch(task.reject)
      const result = entry ? await append(entry) : undefined

      // A member that has left loses read access, so it must apply its own entry locally.
      if (entry && result === 'ok' && entry.kind === 'leave') {
        await membership.add([encodeLogEntry(entry)])
      } else if (isChange(result)) {
        return true
      } else if (result !== undefined) {
        task.reject(refusedChangeError(result))
      }

      task.resolve()
      this.rosterTasks.delete(task)
    }

    return false
  }

  // ---- checkpoints ------------------------------------------------------------------------------

  /** `base` is the seq of the checkpoint that the edge wants to have replaced. */
  #startCheckpoint(connection: LogConnection, base: number, merged?: MergedLog): void {
    if (this.#options.device.isOpaque && merged === undefined) {
      this.#requestedBase = base
      return
    }

    this.checkpointWritten ??= this.#writeCheckpoint(connection, base, merged).finally(() => {
      this.checkpointWritten = undefined
      void this.sendDue()
    })
  }

  /**
   * Builds and uploads a checkpoint. Each step is a separate task in the queue, so that edits never
   * wait for more than one part of the upload. It stops once the checkpoint is no longer needed.
   */
  async #writeCheckpoint(
    connection: LogConnection,
    base: number,
    merged?: MergedLog,
  ): Promise<void> {
    const { device, time } = this.#options
    if (time.nowMs() < this.#checkpointRetryAtMs) {
      return
    }

    const inTurn: InTurn = (step) =>
      this.#tasks.run(() => {
        const isWanted = this.#isCurrent && device.base === base && device.position.seq > base
        if (!isWanted || !this.maySend) {
          throw new UnwantedCheckpoint()
        }

        return step()
      })

    try {
      const result = await this.#content.appendCheckpoint(connection, inTurn, merged)
      if (result !== 'ok' && result !== 'stale') {
        this.#checkpointRetryAtMs = time.nowMs() + CHECKPOINT_RETRY_MS
      }
    } catch (error) {
      if (!(error instanceof UnwantedCheckpoint)) {
        this.#taskFailed(error, connection)
      }
    }
  }

  // ---- disconnecting ----------------------------------------------------------------------------

  #lost(): void {
    this.isSynced = false
    this.#isCurrent = false
    this.#connection?.close()
    this.#options.lost()
    this.#options.changed()
  }

  #disconnect(): void {
    this.#alarm?.cancel()
    this.#alarm = undefined
    this.#socket?.close()
    this.#socket = undefined
    this.#lost()
  }

  /** Disconnects, and connects again after `waitMs` unless the problem is permanent. */
  #pause(
    problem: DocumentProblem | undefined,
    refusal?: Refusal,
    waitMs = problem === undefined ? RESTART_MS : DOCUMENT_RETRY_MS,
  ): void {
    this.#readProblem = refusal?.error.code === 'quota' ? 'quota' : problem
    this.refusal = refusal
    this.#disconnect()

    if (refusal?.isPermanent) {
      for (const { reject } of this.rosterTasks) {
        reject(refusal.error)
      }
    }

    if (refusal?.isPermanent || problem === 'removed') {
      return
    }

    this.#setAlarm(this.#options.time.nowMs() + waitMs, () => this.connect())
  }

  #setAlarm(atMs: number, run: () => void): void {
    if (this.isClosed) {
      return
    }

    this.#alarm?.cancel()
    this.#alarm = this.#options.time.setAlarm(atMs, () => {
      this.#alarm = undefined
      run()
    })
  }
}
