// An open document. The application reaches it through handles (document-handle.ts), while the
// background sync uses it directly.
//
// It turns the state of its *replica*, which does the syncing, into a status, errors and events.
// The replica's `log` talks to the edge, and its `device` stores the document locally. A *problem*
// is the code of the reason why it cannot sync or save (problems.ts). The *roster* is the
// document's signed list of members.

import type { Doc } from 'yjs'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { withDeadline } from '../../protocol/core/base/promises.ts'
import type { MemberKeys } from '../../protocol/documents/crypto/keys.ts'
import {
  type CallOptions,
  checkOptions,
  type FeatureHost,
  Listeners,
  type On,
  within,
} from '../core/index.ts'
import { REAL_TIME } from '../core/internals.ts'
import type { DocumentMember, DocumentVersion, Role, SharedDocument } from './api.ts'
import { callLimits } from './call-limits.ts'
import { formatUrl } from './document-url.ts'
import { MemberList } from './member-list.ts'
import type { DocumentPresence } from './presence.ts'
import { type DocumentProblem, problemError, unsavedEditsError } from './problems.ts'
import type { Replica } from './replica.ts'
import { findProblem, findSyncError } from './replica-problems.ts'
import type { RosterTask } from './sync-types.ts'
import { downloadVersion, restoreVersion } from './versions.ts'

/** How long `close()` waits for the edge to store edits that are safe on this device. */
const CLOSE_FLUSH_MS = 1_000
/**
 * How much longer `close()` waits for edits that exist only in memory, or for the upload of a
 * checkpoint (a snapshot of the document).
 */
const CLOSE_UPLOADS_MS = 9_000
/** How long `close()` waits for the device's storage. */
const CLOSE_STORAGE_MS = 9_000
/**
 * How long `delete()` waits for the document to be taken out of the other members' lists. The rest
 * of that work continues in the background.
 */
const WITHDRAW_WAIT_MS = 5_000

type SyncedDocumentEvents = { status(): void; members(members: DocumentMember[]): void }

export class SyncedDocument {
  readonly id: string
  readonly doc: Doc
  readonly presence: DocumentPresence
  readonly url: string
  readonly members: MemberList
  /**
   * Aborted once the document has closed. Syncing uses this instead of the client's signal, which
   * aborts earlier, so that the last edits can still be sent while the client is closing.
   */
  readonly #lifetime = new AbortController()
  readonly #host: FeatureHost
  readonly #replica: Replica
  readonly #listeners = new Listeners<SyncedDocumentEvents>('document', ['status', 'members'])
  readonly #onClosed: () => void
  #reportedFingerprints: Record<'status' | 'members' | 'roster', string>
  #closing: Promise<void> | undefined
  #error: WaypostError | undefined
  /** True if the Y.Doc was edited after `close()`. Such edits are not saved. */
  #hasLateEdit = false
  #isDeleting = false
  #hasHandles = false

  constructor(host: FeatureHost, id: Uint8Array, replica: Replica, onClosed: () => void) {
    this.id = replica.id
    this.doc = replica.doc
    this.presence = replica.presence
    this.url = formatUrl({ id, room: replica.room })
    this.#host = host
    this.#replica = replica
    this.#onClosed = onClosed
    this.members = new MemberList(host, replica.membership, this)
    this.#reportedFingerprints = this.#fingerprints
  }

  markOpenedByApplication(): void {
    this.#hasHandles = true
  }

  // ---- status and errors ------------------------------------------------------------------------

  /** False if only the background sync uses the document, so the user cannot have edited it. */
  get hasHandles(): boolean {
    return this.#hasHandles
  }

  /** True while `delete()` waits for the edge. */
  get isDeleting(): boolean {
    return this.#isDeleting
  }

  get isClosing(): boolean {
    return this.#closing !== undefined
  }

  get role(): Role | undefined {
    return this.hasLostAccess ? undefined : this.#replica.membership.role
  }

  /** The room that this document belongs to, if any. */
  get room(): string | undefined {
    return this.#replica.room
  }

  /** Proves this member's role to the edge. In a room's document, it changes with the keys. */
  get accessKey(): Uint8Array {
    return this.#replica.membership.self.accessKey
  }

  get hasLostAccess(): boolean {
    return this.problem === 'removed' || this.problem === 'deleted'
  }

  /** True if the document is deleted, and this device has stopped storing it. */
  get isErased(): boolean {
    return this.problem === 'deleted' && this.#replica.device.isFrozen
  }

  get synced(): boolean {
    return this.#replica.log.isSynced
  }

  get saved(): SharedDocument['saved'] {
    const { device, isDamaged, hasDiverged } = this.#replica
    if (this.#hasLateEdit || isDamaged || hasDiverged || this.isErased) {
      return 'memory'
    }

    if (this.#evictionError !== undefined) {
      return 'memory'
    }

    if (device.pending.size === 0) {
      return 'edge'
    }

    return this.#host.self.isPersistent && device.isStored ? 'device' : 'memory'
  }

  /** The most serious problem, if there are several. */
  get problem(): DocumentProblem | undefined {
    return findProblem(this.#replica)
  }

  get error(): WaypostError | undefined {
    const { problem } = this
    const refusal = this.#replica.log.refusal?.error
    const isExplainedByRefusal = problem === 'refused' || problem === refusal?.code
    if (problem === undefined || isExplainedByRefusal) {
      return refusal
    }

    // The error stays the same object for as long as the problem lasts.
    if (this.#error?.code !== problem) {
      const cause = problem === 'storage-failed' ? this.#replica.device.failure : undefined
      this.#error = problemError(problem, cause)
    }

    return this.#error
  }

  /** The error for edits that closing the document has lost, or would lose now. */
  get lossError(): WaypostError | undefined {
    if (!this.#hasOnlyCopy) {
      return undefined
    }

    return unsavedEditsError(this.#evictionError ?? this.error ?? this.#replica.log.cause)
  }

  /**
   * Set if the browser has deleted this site's storage. Even the edge's copy may then be out of
   * reach, because its keys were here.
   */
  get #evictionError(): WaypostError | undefined {
    // That closes the client, whose signal then has the error as the cause of its reason.
    const cause = this.#host.signal.reason?.cause
    return cause?.reason === 'storage-evicted' ? cause : undefined
  }

  /** True if the user has edits that exist only in memory, and has not given them up. */
  get #hasOnlyCopy(): boolean {
    const { device, isDiscarded, hasUnsentEdits, hasUnsavableEdits } = this.#replica

    // A frozen device stores nothing more, as after a deletion or `discardUnsent()`.
    const isGivenUp = isDiscarded || device.isFrozen
    if (!this.#hasHandles || isGivenUp) {
      return false
    }

    const isOnDevice = this.#host.self.isPersistent && device.isStored && !this.#evictionError
    return hasUnsavableEdits || (hasUnsentEdits && !isOnDevice)
  }

  /**
   * Why the document cannot sync. Unlike `error`, this ignores a failure of the device's storage,
   * because edits can still reach the edge then.
   */
  get syncError(): WaypostError | undefined {
    return findSyncError(this.#replica)
  }

  /** True if the document will not sync again unless it is reopened. */
  get hasEnded(): boolean {
    return (
      this.problem === 'removed' ||
      this.problem === 'damaged' ||
      this.#replica.log.refusal?.isPermanent === true
    )
  }

  // ---- events and waiting -----------------------------------------------------------------------

  readonly on: On<SyncedDocumentEvents> = (event, listener) => this.#listeners.add(event, listener)

  acceptInvitation(invitation: MemberKeys): void {
    this.#replica.membership.acceptInvitation(invitation)
    void this.#replica.log.sendDue()
  }

  /** Emits `members` and `status` events if anything has changed since the last call. */
  reportChanges(): void {
    const before = this.#reportedFingerprints
    this.#reportedFingerprints = this.#fingerprints

    if (before.members !== this.#reportedFingerprints.members) {
      this.#listeners.emit('members', this.members.list())
    }

    if (before.roster !== this.#reportedFingerprints.roster) {
      this.members.directory.identifyMembers()
    }

    if (before.status !== this.#reportedFingerprints.status) {
      this.#listeners.emit('status')
    }
  }

  /**
   * Summaries of the state. `reportChanges()` compares them with their last values to decide which
   * events to emit and whether to look the members up again.
   */
  get #fingerprints() {
    const problems = `${this.problem} ${this.#replica.log.confirmedProblem}`
    const status = `${this.role} ${this.synced} ${this.saved} ${problems} ${this.hasEnded}`
    const { version } = this.#replica.membership.roster
    const members = `${version} ${this.hasLostAccess} ${this.members.directory.userIdsFingerprint}`

    return { status, members, roster: `${version} ${this.synced}` }
  }

  /** Resolves as soon as the condition holds. It is checked now and after every status change. */
  async until(what: string, condition: () => boolean, limits?: CallOptions): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>()
    const check = () => {
      if (condition()) {
        resolve()
      }
    }

    const stopChecking = this.on('status', check)
    check()

    const allLimits = callLimits(what, limits, this.#host, this.#replica)
    await within(what, allLimits, () => promise).finally(stopChecking)
  }

  async sync(options: CallOptions = {}): Promise<void> {
    checkOptions('sync', options, ['timeoutMs', 'signal'])
    await this.#whileSyncable(options, (signal) => this.#replica.log.sync(signal))

    if (this.#evictionError !== undefined) {
      throw this.#evictionError
    }
  }

  /** Runs the work under the call's limits, and rejects as soon as the document cannot sync. */
  async #whileSyncable(
    options: CallOptions,
    work: (signal: AbortSignal) => Promise<void>,
  ): Promise<void> {
    const failed = new AbortController()
    const check = () => {
      const error = this.syncError
      if (error !== undefined) {
        failed.abort(error)
      }
    }

    const stopChecking = this.on('status', check)
    check()

    const limits = callLimits('sync', options, this.#host, this.#replica)
    const closed = AbortSignal.any([failed.signal, this.#lifetime.signal])
    await within('sync', { ...limits, closed }, work).finally(stopChecking)
  }

  // ---- versions and deletion --------------------------------------------------------------------

  versionAt(date: Date, options?: CallOptions): Promise<DocumentVersion> {
    return downloadVersion(this, this.#replica.log, date, options)
  }

  restore(version: DocumentVersion, options?: CallOptions): Promise<void> {
    return restoreVersion(this, version, options)
  }

  async delete(options?: CallOptions): Promise<void> {
    // A room's document, or one with a password, has no admins among its users. This call throws an
    // error that says so.
    if (this.role !== 'admin') {
      this.members.requireMemberList('delete')
    }

    const { membership } = this.#replica
    this.#isDeleting = true

    // The edge does not confirm a deletion separately. It tells all members that the document is
    // deleted, including us, which rejects every pending change with `deleted`. So that error means
    // success here.
    await this.changeRoster('delete', () => membership.changes.delete(), options).catch((error) => {
      this.#isDeleting = false
      if (error.code !== 'deleted') {
        throw error
      }
    })

    const withdrawAll = async () => {
      for (const slot of membership.roster.members) {
        await this.members.withdrawShare(slot)
      }
    }

    await withDeadline(withdrawAll(), WITHDRAW_WAIT_MS, () => {})
  }

  // ---- closing ----------------------------------------------------------------------------------

  /**
   * Tries to save the remaining edits, and closes the document. Edits made after the call of
   * `onDetached` are no longer saved. This never rejects, so read `lossError` afterwards.
   */
  close(onDetached?: () => unknown): Promise<void> {
    this.#closing ??= this.#close(onDetached)
    return this.#closing
  }

  async #close(onDetached?: () => unknown): Promise<void> {
    const { log, device } = this.#replica

    // We wait for the edge only if it is connected, or if the user has the document open and no
    // attempt to connect has failed.
    const hasConnectionFailed = log.cause !== undefined
    const mayBeReachable = log.isSynced || (this.#hasHandles && !hasConnectionFailed)
    await Promise.all([
      mayBeReachable ? this.#flush(CLOSE_FLUSH_MS) : undefined,
      withDeadline(device.commit(), CLOSE_FLUSH_MS, () => {}),
    ])

    // A client that was closed by an error, such as a sign-out, has lost its access to the edge.
    const hasClientFailed = this.#host.signal.reason?.cause !== undefined
    if (!hasClientFailed) {
      await this.#finishUploads()
    }

    this.doc.once('update', () => {
      this.#hasLateEdit = true
    })
    onDetached?.()

    // If the device's storage hangs, `saved` stays `memory`.
    await withDeadline(this.#replica.close(), CLOSE_STORAGE_MS, () => {})
    this.#lifetime.abort(new WaypostError('closed', 'this document is closed'))
    this.#onClosed()
  }

  /**
   * Waits for a checkpoint that is being uploaded, and for edits that would otherwise be lost. If
   * closing cancelled that upload, a document whose writers only open it briefly would never be
   * compacted.
   */
  async #finishUploads(): Promise<void> {
    const { checkpointUpload } = this.#replica.log
    const deadlineMs = REAL_TIME.nowMs() + CLOSE_UPLOADS_MS

    if (checkpointUpload !== undefined) {
      await withDeadline(checkpointUpload, CLOSE_UPLOADS_MS, () => {})
    }

    if (this.#hasOnlyCopy) {
      await this.#flush(Math.max(1, deadlineMs - REAL_TIME.nowMs()))
    }
  }

  /** Tries to send what is pending, including the edits that the user makes in the meantime. */
  async #flush(timeoutMs: number): Promise<void> {
    const replica = this.#replica
    if (replica.device.pending.size === 0 && !replica.log.isChangingRoster) {
      return
    }

    const sendAll = async (signal: AbortSignal) => {
      do {
        await replica.log.sync(signal)
      } while (replica.hasUnsentEdits)
    }

    // After a failure, the edits either wait on the device or are reported by `lossError`.
    await this.#whileSyncable({ timeoutMs }, sendAll).catch(() => {})
  }

  // ---- running calls ----------------------------------------------------------------------------

  /** Appends the entries that `build` returns, until it has none left and the edge has them all. */
  async changeRoster(what: string, build: RosterTask['build'], options?: CallOptions) {
    const { log } = this.#replica
    if (this.role === undefined) {
      throw new WaypostError('not-allowed', `${what}: this client is not a member`, {
        hint: 'Ask an admin for a new invitation.',
      })
    }

    if (log.refusal?.isPermanent) {
      throw log.refusal.error
    }

    const { promise, resolve, reject } = Promise.withResolvers<void>()
    const cancel = log.changeRoster({ build, resolve, reject })
    await this.within(what, () => promise, options).finally(cancel)
  }

  /**
   * Runs the work under the call's limits. The work passes the limits that it is given on to its
   * own steps.
   */
  async within<Result>(
    what: string,
    work: (limits: CallOptions) => Promise<Result>,
    options: CallOptions = {},
  ): Promise<Result> {
    checkOptions(what, options, ['timeoutMs', 'signal'])
    const limits = callLimits(what, options, this.#host, this.#replica)
    return within(what, limits, (signal) => work({ ...options, signal }))
  }
}
