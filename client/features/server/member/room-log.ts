// The backend's client of a room's document, of which it is the creator and the only admin. It
// reads and appends the log, and changes the ACL. protocol/features/documents/README.md defines the
// terms.
//
// It never lets Yjs parse what others have written, because a malicious writer can make that take
// minutes, and the backend serves every room. The caller of `read` does that (../documents.ts).
//
// Calls run one after another. Each first reads the pages that have arrived, and starts over if the
// connection ends. All keys are derived from the backend's identity and from the ACL, so any
// step can be repeated after a crash.

import { backoffMs } from '../../../../protocol/core/base/backoff.ts'
import { WaypostError } from '../../../../protocol/core/base/errors.ts'
import { decode, encode, u64 } from '../../../../protocol/core/base/formats/codec.ts'
import { toBase64url } from '../../../../protocol/core/base/formats/encoding.ts'
import { orAborted, SerialQueue, sleep } from '../../../../protocol/core/base/promises.ts'
import { DEFAULT_TIMEOUT_MS } from '../../../../protocol/core/base/timeouts.ts'
import { NO_BYTES } from '../../../../protocol/core/base/units.ts'
import { memberKeys } from '../../../../protocol/features/documents/crypto/member-keys.ts'
import {
  type GroupRole,
  LOG_START,
  type LogEntry,
  type LogPosition,
  splitIntoRuns,
} from '../../../../protocol/features/documents/entry.ts'
import {
  type DocumentFrame,
  encodeReadFrame,
  type LogPage,
  parsePage,
} from '../../../../protocol/features/documents/frames.ts'
import {
  CHECKPOINT_RETRY_MS,
  SINGLE_FRAME_EDIT_BYTES,
} from '../../../../protocol/features/documents/limits.ts'
import {
  problemError,
  refusedChangeError,
  SyncFailure,
  toWriteProblem,
} from '../../../../protocol/features/documents/problems.ts'
import type {
  CheckpointRequest,
  DocumentLog,
} from '../../../../protocol/features/documents/room-log.ts'
import type { Answer, LogRow } from '../../../../protocol/features/documents/sync-types.ts'
import {
  type FeatureHost,
  getFeatureHost,
  nowMs,
  type Waypost,
  within,
} from '../../../host/index.ts'
import { FeedRequests } from '../../documents/feeds/requests.ts'
import {
  type DocumentAccess,
  derivePrivateAccess,
  getDocumentEdge,
  hasCopy,
} from '../../documents/vault/access.ts'
import { AclChanges } from '../../documents/vault/acl-changes.ts'
import {
  type LogConnection,
  type LogSocket,
  openLogSocket,
  type Upload,
} from '../../documents/vault/connection.ts'
import { Membership } from '../../documents/vault/membership.ts'
import { readVersion } from '../../documents/vault/read-version.ts'
import { FOLDERS } from '../../documents/vault/storage-keys.ts'
import { mergeInHalves } from '../../documents/yjs.ts'

/** The pause before a call starts over. It doubles each time. */
const RETRY_MS = { first: 100, max: 1_000 } as const

/**
 * A malicious writer can block a document with a high schema, until that writer is removed. The
 * backend is never removed, so its checkpoints must not take such a schema over.
 */
const SCHEMA = 0

/** Followed by a room's name. It holds how many of the room's documents were deleted for good. */
const DELETED_COUNT_FOLDER = 'roomSuccessor/'

/** The current epoch of a room's document. */
export interface RoomEpoch {
  /** The id of the document, which is the same in every epoch. */
  readonly id: string
  /** The hash of the ACL entry that began the epoch. Clients know the epoch by this name. */
  readonly generation: string
  /** The roles that have a group in this epoch. */
  readonly roles: readonly GroupRole[]
}

export type RoomAcl = Pick<RoomLog, 'epoch' | 'addGroup' | 'rotate'>

/**
 * What a log is opened for. Except for `content`, the content is neither decrypted nor kept, so no
 * writer can make the work slow or large. `undelete` undoes a deletion while it opens the log.
 */
type Purpose = 'content' | 'acl' | 'undelete'

type Work<Result> = (connection: LogConnection, signal: AbortSignal) => Result | Promise<Result>

/** Derives the secret that the backend gives to the users who have this role in this epoch. */
export function groupSeed(waypost: Waypost, { generation }: RoomEpoch, role: GroupRole) {
  return getFeatureHost(waypost, 'documents').self.secret(`group ${role} ${generation}`)
}

/** `index` counts the room's documents that were deleted for good. */
function deriveAccess(host: FeatureHost, room: string, index: number): Promise<DocumentAccess> {
  // The document's id is derived from this text, so its wording must never change.
  const label = index > 0 ? `successor ${index} of room ${room}` : `room ${room}`
  return derivePrivateAccess(host, label)
}

export class RoomLog {
  readonly #host: FeatureHost
  readonly #purpose: Purpose
  readonly #members: Membership
  readonly #changes: AclChanges
  readonly #calls = new SerialQueue()
  readonly #lifetime = new AbortController()

  /** The ACL's entries that are not stored yet. With them, we repair an edge that loses data. */
  readonly #unsaved = new Map<string, Uint8Array>()

  #rows: LogRow[] = []
  #checkpointSeq = 0
  #isSuccessor = false
  #isDeletionFinal = false

  #socket: LogSocket | undefined
  #connection: LogConnection | undefined

  /** The pages and denials that have arrived on `#connection`, and that no call has read yet. */
  #unread: DocumentFrame[] = []

  /** Why the edge has ended the socket, until a call has reported that. */
  #refusal: WaypostError | undefined

  /** Wakes the call that waits for a frame or a refusal. */
  #wake = (): void => {}

  /** Set to `#connection` while the latest page that we have read on it was a last one. */
  #caughtUpOn: LogConnection | undefined

  /** How many calls have asked for a round trip, and how many of them have had one since. */
  readonly #roundTrips = { requested: 0, served: 0 }

  /** The edits that wait for their turn, and that further ones can still join. */
  #batch: { updates: Uint8Array[]; bytes: number; stored: Promise<void> } | undefined

  /**
   * The seq of the checkpoint that the edge wants replaced, until `read` passes that request on.
   */
  #requestedBase: number | undefined

  #checkpointUpload: Promise<void> | undefined
  #mayCompactAtMs = 0

  /**
   * Reads the room's current document, and creates it if necessary. The caller must close it.
   *
   * Once a document is deleted for good, the room gets a successor with another id, so that no copy
   * of the old content can find its way into it. We store how many have been deleted, because the
   * edge forgets a deletion if it loses data or is restored from a backup.
   */
  static async open(waypost: Waypost, room: string, purpose: Purpose): Promise<RoomLog> {
    const host = getFeatureHost(waypost, 'documents')
    const countKey = DELETED_COUNT_FOLDER + room
    const storedCount = await host.storage.get(countKey)

    for (let index = storedCount ? decode(u64, storedCount) : 0; ; index++) {
      const access = await deriveAccess(host, room, index)
      const log = new RoomLog(host, { ...access, room: { name: room } }, purpose)
      log.#isSuccessor = index > 0

      try {
        await log.#members.load(host.storage, access.creation)
        return await log.#call("reading a room's document", () => log)
      } catch (error) {
        log.close()
        if (!log.#isDeletionFinal) {
          throw error
        }
      }

      await host.storage.commit(new Map([[countKey, encode(u64, index + 1)]]))
    }
  }

  /** Resolves to true if the room has ever had a document. It goes by our own storage. */
  static async exists(waypost: Waypost, room: string): Promise<boolean> {
    const host = getFeatureHost(waypost, 'documents')
    const { id } = await deriveAccess(host, room, 0)
    return hasCopy(host, toBase64url(id))
  }

  private constructor(host: FeatureHost, access: DocumentAccess, purpose: Purpose) {
    this.#host = host
    this.#purpose = purpose
    this.#members = new Membership(host.suite, access, (key, bytes) =>
      this.#unsaved.set(key, bytes),
    )

    // We cannot recognise harmful entries, so a rotation retains all. Each device skips them
    // itself.
    this.#changes = new AclChanges(this.#members, () => this.#rows)
  }

  /** True once the log is closed, which it also is when it has read the document's deletion. */
  get hasEnded(): boolean {
    return this.#lifetime.signal.aborted
  }

  close(reason = new WaypostError('closed', 'this document is closed')): void {
    this.#lifetime.abort(reason)
    this.#disconnect()
  }

  // ---- the content ------------------------------------------------------------------------------

  /** Resolves to everything that the edge has stored, and to its request for a checkpoint. */
  read(): Promise<DocumentLog> {
    return this.#callAfterRoundTrip('readDocument', () => {
      const { acl } = this.#members

      // A rotation may have voided entries after we had read them.
      const updates = this.#rows.map((row) => (acl.isVoid(row.source) ? NO_BYTES : row.update))

      const base = this.#requestedBase
      this.#requestedBase = undefined
      if (base === undefined || !this.#mayReplaceCheckpoint(base)) {
        return { updates }
      }

      const aclVersion = acl.version
      return { updates, checkpointRequest: { base, position: this.#position, aclVersion } }
    })
  }

  /** Resolves to the newest version that the edge had stored by this date. Rejects if none. */
  readAt(date: Date): Promise<DocumentLog> {
    return this.#callAfterRoundTrip('readDocument', async (connection) => {
      const { updates } = await readVersion(connection, date.getTime())
      return { updates }
    })
  }

  /** Resolves to true if this document has taken the place of a deleted one, and is still empty. */
  isUnusedSuccessor(): Promise<boolean> {
    const isUnused = () => this.#isSuccessor && this.#rows.length === 0
    return this.#callAfterRoundTrip('restoreDocument', isUnused)
  }

  /**
   * Resolves once the edge has stored the update, which must be the server's own. Concurrent edits
   * share one entry, because a burst of them would otherwise exceed the socket's rate limit.
   */
  append(update: Uint8Array): Promise<void> {
    const waiting = this.#batch
    if (waiting !== undefined && waiting.bytes + update.length <= SINGLE_FRAME_EDIT_BYTES) {
      waiting.updates.push(update)
      waiting.bytes += update.length
      return waiting.stored
    }

    const updates = [update]
    const closeBatch = () => {
      if (this.#batch?.updates === updates) {
        this.#batch = undefined
      }
    }

    const stored = this.#call('editDocument', (connection, signal) => {
      closeBatch()
      return this.#appendEntry(connection, mergeInHalves(updates), signal)
    }).finally(closeBatch)

    this.#batch = { updates, bytes: update.length, stored }
    return stored
  }

  async #appendEntry(connection: LogConnection, update: Uint8Array, signal: AbortSignal) {
    // The edge keeps one unfinished upload per client, so a large edit would displace a checkpoint.
    if (update.length > SINGLE_FRAME_EDIT_BYTES) {
      await this.#checkpointUpload
      signal.throwIfAborted()
    }

    const result = await connection.appendEdit(update, SCHEMA)
    if (result !== 'ok') {
      throw new SyncFailure(toWriteProblem(result))
    }
  }

  /**
   * Makes one attempt to upload a checkpoint that the caller has built. It is dropped if the ACL
   * has changed since the request, because a rotation may have voided some of the edits in it.
   */
  async compact(request: CheckpointRequest, update: Uint8Array): Promise<void> {
    const { base, position, aclVersion } = request

    await this.#call('compactDocument', async (connection) => {
      if (aclVersion === this.#members.acl.version && this.#mayReplaceCheckpoint(base)) {
        const upload = await connection.sealCheckpoint(update, position, SCHEMA)
        this.#checkpointUpload = upload && this.#uploadCheckpoint(connection, upload)
      }
    })

    await this.#checkpointUpload
  }

  /** This goes on beside the calls, so that reads and small edits need not wait for it. */
  async #uploadCheckpoint(connection: LogConnection, upload: Upload): Promise<void> {
    // It rejects only if the connection ends. The edge then asks again on the next one.
    const result = await connection.append(upload).catch((): Answer => 'stale')
    this.#checkpointUpload = undefined

    if (!isStoredOrStale(result)) {
      this.#mayCompactAtMs = nowMs() + CHECKPOINT_RETRY_MS
    }
  }

  #mayReplaceCheckpoint(base: number): boolean {
    const isReady = this.#checkpointUpload === undefined && nowMs() >= this.#mayCompactAtMs
    return isReady && base === this.#checkpointSeq
  }

  get #position(): LogPosition {
    const { seq, digest } = this.#rows.at(-1) ?? LOG_START
    return { seq, digest }
  }

  /** The work is repeated if the connection ends, or if the keys change. */
  withFeeds<Result>(what: string, work: (requests: FeedRequests) => Promise<Result>) {
    return this.#call(what, (connection) => work(new FeedRequests(connection, this.#members)))
  }

  // ---- the ACL ----------------------------------------------------------------------------------

  /**
   * An epoch is named by a hash rather than by its number. The hash covers the document's id and
   * the random keys of the epoch, so no seed is used twice, even after a restore from a backup.
   */
  get epoch(): RoomEpoch {
    const { id, acl } = this.#members

    // The first epoch begins with the entry that creates the document, which is version 1.
    const generation = toBase64url(acl.hashAt(Math.max(1, acl.epochSince)))
    const roles = acl.active.flatMap(({ role }) => (role === 'admin' ? [] : [role]))

    return { id, generation, roles }
  }

  addGroup(role: GroupRole): Promise<void> {
    const { waypost, suite } = this.#host

    return this.#changeAcl("creating a room's key", async () => {
      const seed = await groupSeed(waypost, this.epoch, role)
      return this.#changes.addGroup(await memberKeys(suite, seed), role)
    })
  }

  /** Removes all groups, which starts an epoch whose keys only the backend has. */
  rotate(): Promise<void> {
    return this.#changeAcl("rotating a room's keys", () => this.#changes.removeGroups())
  }

  /** Like every call, this ends with the error `deleted` once it has read the deletion. */
  delete(): Promise<void> {
    return this.#changeAcl('deleteDocument', () => this.#changes.delete())
  }

  /** Appends the entries that `build` returns, until the edge's ACL leaves nothing to change. */
  #changeAcl(what: string, build: () => Promise<LogEntry | undefined>): Promise<void> {
    return this.#call(what, async (firstConnection, signal) => {
      let connection = firstConnection

      for (let entry = await build(); entry !== undefined; entry = await build()) {
        // A removal is `stale` if we have missed an edit. The edge then pauses the writers, so they
        // cannot delay the next attempt.
        const result = await connection.append(
          { entry },
          { firstUnreadSeq: this.#position.seq + 1 },
        )
        if (!isStoredOrStale(result)) {
          throw refusedChangeError(result)
        }

        connection = await this.#catchUp(signal)
      }
    })
  }

  // ---- running calls ----------------------------------------------------------------------------

  /**
   * Catches up and runs the work, again and again while that throws a failure without a problem.
   */
  #call<Result>(what: string, work: Work<Result>): Promise<Result> {
    const run = async (signal: AbortSignal) => {
      for (let attempt = 0; ; attempt++) {
        try {
          return await work(await this.#catchUp(signal), signal)
        } catch (error) {
          throwUnlessRetryable(error)
        }

        await sleep(backoffMs(attempt, RETRY_MS.first, RETRY_MS.max), signal)
      }
    }

    const timeoutError = () => {
      const cause = this.#socket?.cause
      const reason = cause instanceof Error ? `: ${cause.message}` : ''
      const hint = cause instanceof WaypostError ? cause.hint : undefined

      const problem = `${what} did not finish in ${DEFAULT_TIMEOUT_MS} ms${reason}`
      return new WaypostError('timeout', problem, { cause, hint })
    }

    const closed = AbortSignal.any([this.#host.signal, this.#lifetime.signal])
    const limits = { timeoutMs: DEFAULT_TIMEOUT_MS, closed, timeoutError }
    return within(what, limits, (signal) => this.#calls.run(() => run(signal)))
  }

  /**
   * The work sees all that the edge had at the time of this call. Waiting calls share a round trip.
   */
  #callAfterRoundTrip<Result>(what: string, work: Work<Result>): Promise<Result> {
    const roundTrips = this.#roundTrips
    const number = ++roundTrips.requested

    return this.#call(what, async (connection, signal) => {
      if (roundTrips.served < number) {
        const { requested } = roundTrips
        await connection.roundTrip()
        roundTrips.served = requested
      }

      return work(await this.#catchUp(signal), signal)
    })
  }

  // ---- reading ----------------------------------------------------------------------------------

  /**
   * Reads the frames that have arrived, and further ones only until we have had a last page. So a
   * writer that keeps appending cannot keep us here.
   */
  async #catchUp(signal: AbortSignal): Promise<LogConnection> {
    for (;;) {
      const connection = this.#connection

      if (connection?.isOpen) {
        await this.#readFrames(connection)
        signal.throwIfAborted()

        if (this.#caughtUpOn === connection) {
          return connection
        }
      }

      await this.#waitForFrame(signal)
    }
  }

  /** Opens a socket if there is none. Rejects if the edge has refused the last one. */
  async #waitForFrame(signal: AbortSignal): Promise<void> {
    signal.throwIfAborted()

    if (this.#unread.length === 0 && this.#refusal === undefined) {
      const { promise, resolve } = Promise.withResolvers<void>()
      this.#wake = resolve
      this.#socket ??= this.#openSocket()
      await orAborted(promise, signal)
    }

    const refusal = this.#refusal
    if (refusal !== undefined) {
      this.#refusal = undefined
      this.#disconnect()
      throw refusal
    }
  }

  #openSocket(): LogSocket {
    return openLogSocket(getDocumentEdge(this.#host), this.#members, {
      onAttempt: (connection) => {
        this.#connection = connection
        this.#unread = []

        return this.#readRequest()
      },

      onFrame: (frame) => {
        if (frame.kind === 'page' || frame.kind === 'denied') {
          this.#unread.push(frame)
          this.#wake()
        } else if (frame.kind === 'checkpointWanted') {
          this.#requestedBase = frame.number
        }
      },

      onLost: (refusal) => {
        this.#unread = []
        this.#refusal = refusal?.error
        this.#wake()
      },
    })
  }

  /** The next call opens another socket. */
  #disconnect(): void {
    this.#socket?.close()
    this.#socket = undefined
    this.#unread = []
  }

  #readRequest(aclVersion = this.#members.acl.version): Uint8Array {
    const { accessKey } = this.#members.self
    const checkpointSeq = this.#checkpointSeq

    return encodeReadFrame({ ...this.#position, accessKey, aclVersion, checkpointSeq })
  }

  async #readFrames(connection: LogConnection): Promise<void> {
    try {
      for (const { kind, number, payload } of this.#unread.splice(0)) {
        this.#caughtUpOn = undefined

        const nextRequest =
          kind === 'page'
            ? await this.#readPage(connection, parsePage(payload))
            : await this.#handleDenial(connection, number)

        if (nextRequest !== undefined) {
          connection.send(nextRequest, true)
        }
      }
    } catch (error) {
      // Later pages would not follow our rows. A socket that was lost reconnects by itself.
      if (connection.isOpen) {
        this.#disconnect()
      }

      throw error
    }
  }

  /** Resolves to the request for the next page, unless the edge will send that by itself. */
  async #readPage(connection: LogConnection, page: LogPage): Promise<Uint8Array | undefined> {
    const members = this.#members
    const { acl } = members

    const progress = await members.readPage(page)
    if (progress === 'conflict') {
      const mayStartOver = acl.isInitial && members.dropUnconfirmed()
      throw mayStartOver ? new SyncFailure() : problemError('unverified')
    }
    if (progress === 'incomplete') {
      return this.#readRequest()
    }
    if (acl.isDeleted) {
      return this.#handleDeletion(connection, page)
    }

    if (this.#unsaved.size > 0) {
      await this.#host.storage.commit(new Map(this.#unsaved))
      this.#unsaved.clear()
    }

    // An entry can travel without its envelopes. If the edge has some that we lack, we read again.
    const hasSameEntries = page.aclVersion === acl.version
    if (hasSameEntries && page.envelopesCompleteUpTo > acl.envelopesCompleteUpTo) {
      return this.#readRequest(acl.envelopesCompleteUpTo)
    }
    if (members.lacksEnvelope) {
      throw new WaypostError('unverified', "the edge sent the ACL without the server's keys", {
        hint: 'They come back when a member who has them opens the document.',
      })
    }

    await this.#readContent(connection, page)
    if (!page.isLast) {
      return this.#readRequest()
    }

    // The edge answers whatever we add to its ACL with another page.
    if (!hasSameEntries) {
      await this.#uploadAcl(connection, page.aclVersion)
      return undefined
    }

    const withoutEnvelopesAtEdge = acl.entries[page.envelopesCompleteUpTo]
    if (withoutEnvelopesAtEdge && acl.envelopesCompleteUpTo > page.envelopesCompleteUpTo) {
      await connection.append({ entry: withoutEnvelopesAtEdge })
    }

    this.#caughtUpOn = connection
    return undefined
  }

  async #readContent(connection: LogConnection, page: LogPage): Promise<void> {
    const decrypts = this.#purpose === 'content'
    const { checkpoint, edits } = await connection.openPage(page, this.#rows, { decrypts })

    if (page.isRestart) {
      this.#rows = []
      this.#checkpointSeq = 0
    }

    if (checkpoint !== undefined) {
      this.#rows = [checkpoint, ...this.#rows.filter(({ seq }) => seq > checkpoint.seq)]
      this.#checkpointSeq = checkpoint.seq
    }

    this.#rows.push(...edits)
  }

  /** The edge cannot know our key if the document is new, or if it has lost data. */
  async #handleDenial(connection: LogConnection, edgeVersion: number): Promise<Uint8Array> {
    if (edgeVersion >= this.#members.acl.version) {
      throw new WaypostError('not-allowed', "the edge denies the server's key for this document")
    }

    await this.#uploadAcl(connection, edgeVersion)
    return this.#readRequest()
  }

  async #uploadAcl(connection: LogConnection, edgeVersion: number): Promise<void> {
    for (const run of splitIntoRuns(this.#members.acl.entries.slice(edgeVersion))) {
      const result = await connection.appendRun(run)

      // Someone else has appended to the ACL in the meantime.
      if (result === 'stale') {
        return
      }
      if (result !== 'ok') {
        throw refusedChangeError(result)
      }
    }
  }

  /**
   * Undoes the deletion if we are here for that. Otherwise it erases our ACL, and ends the log.
   */
  async #handleDeletion(connection: LogConnection, page: LogPage): Promise<Uint8Array> {
    if (this.#purpose === 'undelete' && !page.isDeletionFinal) {
      const result = await connection.append({ entry: await this.#changes.undelete() })
      if (!isStoredOrStale(result)) {
        throw refusedChangeError(result)
      }

      return this.#readRequest()
    }

    const { storage } = this.#host
    const stored = await storage.list(`${FOLDERS.acl}${this.#members.id}/`)
    await storage.commit(new Map(stored.map(([key]) => [key, undefined])))

    const error = problemError('deleted')
    this.#isDeletionFinal = page.isDeletionFinal === true
    this.close(error)
    throw error
  }
}

/** After `stale`, the log or the ACL has changed, and the edge has sent us a page about that. */
function isStoredOrStale(result: Answer): boolean {
  return result === 'ok' || result === 'stale'
}

function throwUnlessRetryable(error: unknown): void {
  const { problem } = SyncFailure.from(error)

  // Any other error, such as a refusal or a failure of the storage, already names its cause.
  if (problem === 'internal' || problem === 'refused' || error instanceof WaypostError) {
    throw error
  }
  if (problem !== undefined) {
    throw problemError(problem)
  }
}
