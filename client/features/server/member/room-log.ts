// The backend's client of a room's document, of which it is the creator and the only admin. It
// reads and appends the log, and changes the ACL. protocol/features/documents/README.md defines the
// terms.
//
// It never lets Yjs parse what others have written, because a malicious writer can make that take
// minutes, and the backend serves every room. The caller of `read` does that (../documents.ts).
//
// Its vault connects, follows the ACL and asks for pages, as it does in a browser. We are its
// reader, and keep the log's rows in memory. All keys are derived from the backend's identity and
// from the ACL, so any step can be repeated after a crash.

import { backoffMs } from '../../../../protocol/core/base/backoff.ts'
import { hasErrorCode, WaypostError } from '../../../../protocol/core/base/errors.ts'
import { decode, encode, u64 } from '../../../../protocol/core/base/formats/codec.ts'
import { toBase64url } from '../../../../protocol/core/base/formats/encoding.ts'
import { sleep } from '../../../../protocol/core/base/promises.ts'
import { NO_BYTES } from '../../../../protocol/core/base/units.ts'
import { memberKeys } from '../../../../protocol/features/documents/crypto/member-keys.ts'
import {
  type GroupRole,
  LOG_START,
  type LogEntry,
  type LogPosition,
} from '../../../../protocol/features/documents/entry.ts'
import {
  type DocumentFrame,
  type LogPage,
  parsePage,
} from '../../../../protocol/features/documents/frames.ts'
import {
  CHECKPOINT_RETRY_MS,
  SINGLE_FRAME_EDIT_BYTES,
} from '../../../../protocol/features/documents/limits.ts'
import {
  problemError,
  SyncFailure,
  toWriteProblem,
} from '../../../../protocol/features/documents/problems.ts'
import type {
  CheckpointRequest,
  DocumentLog,
} from '../../../../protocol/features/documents/room-log.ts'
import {
  type Answer,
  type LogRow,
  NO_CONTENT,
} from '../../../../protocol/features/documents/sync-types.ts'
import { type BaseWaypost, type FeatureHost, getFeatureHost, nowMs } from '../../../host/index.ts'
import { FeedRequests } from '../../documents/feeds/requests.ts'
import { type DocumentAccess, derivePrivateAccess, hasCopy } from '../../documents/vault/access.ts'
import { AclChanges } from '../../documents/vault/acl-changes.ts'
import type { LogConnection, PageRows, Upload } from '../../documents/vault/connection.ts'
import { LocalVault } from '../../documents/vault/local-vault.ts'
import { Membership } from '../../documents/vault/membership.ts'
import { readVersion } from '../../documents/vault/read-version.ts'
import { FOLDERS } from '../../documents/vault/storage-keys.ts'
import { type LogReader, Vault, type VaultParts } from '../../documents/vault/vault.ts'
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
export function groupSeed(waypost: BaseWaypost, { generation }: RoomEpoch, role: GroupRole) {
  return getFeatureHost(waypost, 'documents').self.secret(`group ${role} ${generation}`)
}

/** `index` counts the room's documents that were deleted for good. */
function deriveAccess(host: FeatureHost, room: string, index: number): Promise<DocumentAccess> {
  // The document's id is derived from this text, so its wording must never change.
  const label = index > 0 ? `successor ${index} of room ${room}` : `room ${room}`
  return derivePrivateAccess(host, label)
}

/** The log as far as we have read it. No edits are pending, because each call appends its own. */
class LogRows {
  rows: LogRow[] = []
  checkpointSeq = 0
  readonly pending = new Set<never>()

  get position(): LogPosition {
    const { seq, digest } = this.rows.at(-1) ?? LOG_START
    return { seq, digest }
  }

  add({ checkpoint, edits }: PageRows): void {
    if (checkpoint !== undefined) {
      this.rows = [checkpoint, ...this.rows.filter(({ seq }) => seq > checkpoint.seq)]
      this.checkpointSeq = checkpoint.seq
    }

    this.rows.push(...edits)
  }

  clear(): void {
    this.rows = []
    this.checkpointSeq = 0
  }
}

export class RoomLog {
  readonly #vault: Vault
  readonly #purpose: Purpose
  readonly #changes: AclChanges
  readonly #copy = new LogRows()
  readonly #lifetime = new AbortController()

  /**
   * The ACL's entries that are not stored yet. With them, we repair an edge that loses data. They
   * wait for a page with content, so that asking for a deleted document writes no rows.
   */
  readonly #unsaved: Map<string, Uint8Array>

  #isSuccessor = false
  #isDeletionFinal = false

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
  static async open(waypost: BaseWaypost, room: string, purpose: Purpose): Promise<RoomLog> {
    const host = getFeatureHost(waypost, 'documents')
    const countKey = DELETED_COUNT_FOLDER + room
    const storedCount = await host.storage.get(countKey)

    for (let index = storedCount ? decode(u64, storedCount) : 0; ; index++) {
      const access = { ...(await deriveAccess(host, room, index)), room: { name: room } }
      const unsaved = new Map<string, Uint8Array>()
      const members = new Membership(host.suite, access, (key, bytes) => unsaved.set(key, bytes))
      await members.load(host.storage, access.creation)

      const log = new RoomLog({ host, access, members }, unsaved, purpose)
      log.#isSuccessor = index > 0

      try {
        return await log.#call("reading a room's document", () => log)
      } catch (error) {
        log.close()

        // The flag is only the edge's word, whereas the ACL is verified.
        if (!(members.acl.isDeleted && log.#isDeletionFinal)) {
          throw error
        }
      }

      await host.storage.commit(new Map([[countKey, encode(u64, index + 1)]]))
    }
  }

  /** Resolves to true if the room has ever had a document. It goes by our own storage. */
  static async exists(waypost: BaseWaypost, room: string): Promise<boolean> {
    const host = getFeatureHost(waypost, 'documents')
    const { id } = await deriveAccess(host, room, 0)
    return hasCopy(host, toBase64url(id))
  }

  private constructor(
    { host, access, members }: Pick<VaultParts, 'host' | 'access' | 'members'>,
    unsaved: Map<string, Uint8Array>,
    purpose: Purpose,
  ) {
    this.#purpose = purpose
    this.#unsaved = unsaved

    // We cannot recognise harmful entries, so a rotation retains all. Devices skip them.
    this.#changes = new AclChanges(members, () => this.#copy.rows)

    const reader: LogReader = {
      content: { ...NO_CONTENT, copy: this.#copy },
      schema: Infinity, // No writer's schema may stop the backend.
      isOpenedByApplication: false,
      jobs: {
        readContent: (page) => this.#readContent(page),
        forgetLog: () => this.#copy.clear(),

        // room-keys.ts decides when the keys change, because it must know who holds them.
        buildChange: async (change) =>
          change === 'undelete' ? this.#changes.undelete() : undefined,
      },
    }

    const vault = new Vault({
      host,
      access: { ...access, wantsUndelete: purpose === 'undelete' },
      members,
      local: new LocalVault(),
      reader,
    })
    this.#vault = vault

    // A job reports a problem at once, rather than wait for the vault to try again.
    vault.watchStatus(() => vault.status.syncError && this.close(vault.status.syncError))
    vault.events.add('frame', (frame) => this.#noteFrame(frame))
    vault.connect()
  }

  #noteFrame({ kind, number, payload }: DocumentFrame): void {
    if (kind === 'checkpointWanted') {
      this.#requestedBase = number
    } else if (kind === 'page') {
      this.#isDeletionFinal = parsePage(payload).isDeletionFinal === true
    }
  }

  /** True once the log is closed, which it also is after a problem, such as a deletion. */
  get hasEnded(): boolean {
    return this.#lifetime.signal.aborted
  }

  close(reason = new WaypostError('closed', 'this document is closed')): void {
    this.#lifetime.abort(reason)
    void this.#vault.close()
  }

  // ---- the content ------------------------------------------------------------------------------

  /** Resolves to everything that the edge has stored, and to its request for a checkpoint. */
  read(): Promise<DocumentLog> {
    return this.#callAfterRoundTrip('readDocument', () => {
      const { acl } = this.#vault.members

      // A rotation may have voided entries after we had read them.
      const updates = this.#copy.rows.map((row) => (acl.isVoid(row.source) ? NO_BYTES : row.update))

      const base = this.#requestedBase
      this.#requestedBase = undefined
      if (base === undefined || !this.#mayReplaceCheckpoint(base)) {
        return { updates }
      }

      const aclVersion = acl.version
      return { updates, checkpointRequest: { base, position: this.#copy.position, aclVersion } }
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
    const isUnused = () => this.#isSuccessor && this.#copy.rows.length === 0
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
      if (aclVersion === this.#vault.members.acl.version && this.#mayReplaceCheckpoint(base)) {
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

    if (result !== 'ok' && result !== 'stale') {
      this.#mayCompactAtMs = nowMs() + CHECKPOINT_RETRY_MS
    }
  }

  #mayReplaceCheckpoint(base: number): boolean {
    const isReady = this.#checkpointUpload === undefined && nowMs() >= this.#mayCompactAtMs
    return isReady && base === this.#copy.checkpointSeq
  }

  /** The work is repeated if the connection ends, or if the keys change. */
  withFeeds<Result>(what: string, work: (requests: FeedRequests) => Promise<Result>) {
    return this.#call(what, (connection) => work(new FeedRequests(connection, this.#vault.members)))
  }

  // ---- the ACL ----------------------------------------------------------------------------------

  /**
   * An epoch is named by a hash rather than by its number. The hash covers the document's id and
   * the random keys of the epoch, so no seed is used twice, even after a restore from a backup.
   */
  get epoch(): RoomEpoch {
    const { id, acl } = this.#vault.members

    // The first epoch begins with the entry that creates the document, which is version 1.
    const generation = toBase64url(acl.hashAt(Math.max(1, acl.epochSince)))
    const roles = acl.active.flatMap(({ role }) => (role === 'admin' ? [] : [role]))

    return { id, generation, roles }
  }

  addGroup(role: GroupRole): Promise<void> {
    const { waypost, suite } = this.#vault.host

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
    return this.#run(what, (signal) => this.#vault.changeAcl(what, build, { signal }))
  }

  // ---- running calls ----------------------------------------------------------------------------

  /**
   * Runs the work between two pages, again and again while it throws a failure without a problem.
   */
  #call<Result>(what: string, work: Work<Result>): Promise<Result> {
    const vault = this.#vault

    const attempt = async (signal: AbortSignal) => {
      signal.throwIfAborted()
      if (!vault.status.isSynced) {
        throw new SyncFailure()
      }

      return work(vault.log, signal)
    }

    return this.#run(what, async (signal) => {
      for (let failures = 0; ; failures++) {
        await vault.until(what, () => vault.status.isSynced, { signal })

        try {
          return await vault.runAlone(() => attempt(signal))
        } catch (error) {
          throwUnlessRetryable(error)
        }

        await sleep(backoffMs(failures, RETRY_MS.first, RETRY_MS.max), signal)
      }
    })
  }

  /** The work sees all that the edge had at the time of this call. */
  async #callAfterRoundTrip<Result>(what: string, work: Work<Result>): Promise<Result> {
    await this.#run(what, (signal) => this.#vault.catchUp(signal))
    return this.#call(what, work)
  }

  /** Ends the work at its timeout, or when we close. A deleted document's ACL is erased first. */
  async #run<Result>(what: string, work: (signal: AbortSignal) => Promise<Result>) {
    const { host, id } = this.#vault
    const closed = AbortSignal.any([host.signal, this.#lifetime.signal])

    try {
      return await this.#vault.runCall(what, ({ signal }) => work(signal), {}, closed)
    } catch (error) {
      if (hasErrorCode(error, 'deleted')) {
        const stored = await host.storage.list(`${FOLDERS.acl}${id}/`)
        await host.storage.commit(new Map(stored.map(([key]) => [key, undefined])))
      }

      throw error
    }
  }

  // ---- the vault's jobs -------------------------------------------------------------------------

  async #readContent(page: LogPage): Promise<number> {
    const { host, log } = this.#vault

    // No key may be granted unless the entries that it depends on are stored.
    if (this.#unsaved.size > 0) {
      await host.storage.commit(new Map(this.#unsaved)).catch((error) => {
        throw new SyncFailure('refused', { error, isPermanent: true })
      })
      this.#unsaved.clear()
    }

    const decrypts = this.#purpose === 'content'
    const rows = await log.openPage(page, this.#copy.rows, { decrypts })

    if (page.isRestart) {
      this.#copy.clear()
    }
    this.#copy.add(rows)

    return 0
  }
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
