// An open document. The application reaches it through handles (document-api.ts), while the
// background sync uses it directly.
//
// Its *replica* does the syncing. The base class `DocumentStatus` derives the status from that:
// `role`, `synced`, `saved`, `problem` and the various errors. This class adds the events, and the
// calls that wait for the edge. The *roster* is the document's signed list of members.

import type { Doc } from 'yjs'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { withDeadline } from '../../protocol/core/base/promises.ts'
import type { MemberKeys } from '../../protocol/documents/crypto/member-keys.ts'
import {
  type CallOptions,
  checkOptions,
  type FeatureHost,
  Listeners,
  type On,
  within,
} from '../core/index.ts'
import type { DocumentMember, DocumentVersion } from './api.ts'
import { callLimits } from './call-limits.ts'
import { DocumentStatus } from './document-status.ts'
import { MemberList } from './member-list.ts'
import type { DocumentPresence } from './presence.ts'
import { QueuedFiles } from './queued-files.ts'
import type { Replica } from './replica.ts'
import { saveBeforeClosing } from './save-before-closing.ts'
import type { BuildRosterEntry } from './sync-types.ts'
import { downloadVersion, restoreVersion } from './versions.ts'

/** How long `close()` waits for the device's storage. */
const CLOSE_STORAGE_MS = 9_000
/**
 * How long `delete()` waits for the document to be taken out of the other members' lists. The rest
 * of that work continues in the background.
 */
const WITHDRAW_WAIT_MS = 5_000

/** Texts that summarize parts of the state. When one changes, `reportChanges()` acts on it. */
interface Fingerprints {
  /** Causes a `status` event. */
  readonly status: string
  /** Causes a `members` event. */
  readonly members: string
  /** Causes a lookup of the members' users. */
  readonly userLookup: string
}

type SyncedDocumentEvents = { status(): void; members(members: DocumentMember[]): void }

export class SyncedDocument extends DocumentStatus {
  readonly id: string
  readonly doc: Doc
  readonly presence: DocumentPresence
  readonly members: MemberList
  readonly files: QueuedFiles
  /**
   * Aborted once the document has closed. Syncing uses this instead of the client's signal, which
   * aborts earlier, so that the last edits can still be sent while the client is closing.
   */
  readonly #lifetime = new AbortController()
  readonly #host: FeatureHost
  readonly #replica: Replica
  readonly #listeners = new Listeners<SyncedDocumentEvents>('document', ['status', 'members'])
  readonly #onClosed: () => void
  #reportedFingerprints: Fingerprints
  #closing: Promise<void> | undefined
  #isDeleting = false

  constructor(host: FeatureHost, replica: Replica, onClosed: () => void) {
    super(host, replica)
    this.id = replica.id
    this.doc = replica.doc
    this.presence = replica.presence
    this.#host = host
    this.#replica = replica
    this.#onClosed = onClosed
    this.members = new MemberList(host, replica.membership, this)
    this.files = new QueuedFiles(host, this, this.#lifetime.signal, () => this.reportChanges())
    this.#reportedFingerprints = this.#fingerprints
  }

  /** True while `delete()` waits for the edge. */
  get isDeleting(): boolean {
    return this.#isDeleting
  }

  get isClosing(): boolean {
    return this.#closing !== undefined
  }

  /** The room that this document belongs to, if any. */
  get room(): string | undefined {
    return this.#replica.room
  }

  /** Proves this member's role to the edge. In a room's document, it changes with the keys. */
  get accessKey(): Uint8Array {
    return this.#replica.membership.self.accessKey
  }

  acceptInvitation(invitation: MemberKeys): void {
    this.#replica.membership.acceptInvitation(invitation)
    void this.#replica.logSync.sendDue()
  }

  // ---- events and waiting -----------------------------------------------------------------------

  readonly on: On<SyncedDocumentEvents> = (event, listener, options) =>
    this.#listeners.add(event, listener, options)

  /** Emits `members` and `status` events if anything has changed since the last call. */
  reportChanges(): void {
    const before = this.#reportedFingerprints
    this.#reportedFingerprints = this.#fingerprints

    if (before.members !== this.#reportedFingerprints.members) {
      this.#listeners.emit('members', this.members.list())
    }

    if (before.userLookup !== this.#reportedFingerprints.userLookup) {
      this.members.directory.identifyMembers()
    }

    if (before.status !== this.#reportedFingerprints.status) {
      this.#listeners.emit('status')
    }
  }

  get #fingerprints(): Fingerprints {
    const { logSync, membership } = this.#replica
    const problems = `${this.problem} ${logSync.confirmedProblem} ${this.hasStoppedSyncing}`
    const refusal = this.files.error
    const files = `${refusal?.attachmentId} ${refusal?.code} ${this.hasNothingToUpload}`
    const saved = `${this.saved} ${this.ownWorkSaved}`
    const rosterVersion = membership.roster.version
    const { userIdsFingerprint } = this.members.directory

    return {
      status: `${this.role} ${this.synced} ${saved} ${problems} ${files} ${this.outageError?.message}`,
      members: `${rosterVersion} ${this.hasLostAccess} ${userIdsFingerprint}`,
      userLookup: `${rosterVersion} ${this.synced}`,
    }
  }

  /** Resolves as soon as the condition holds. It is checked now and after every status change. */
  async until(what: string, condition: () => boolean, options?: CallOptions): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>()
    const check = () => {
      if (condition()) {
        resolve()
      }
    }

    const stopChecking = this.on('status', check)
    check()

    const limits = callLimits(what, options, this.#host, this.#replica)
    await within(what, limits, () => promise).finally(stopChecking)
  }

  /**
   * Runs the work under the timeout and the signal of `options`. The work is given the options to
   * pass on to its own steps.
   */
  async runCall<Result>(
    what: string,
    work: (stepOptions: CallOptions) => Promise<Result>,
    options: CallOptions = {},
  ): Promise<Result> {
    checkOptions(what, options, ['timeoutMs', 'signal'])
    const limits = callLimits(what, options, this.#host, this.#replica)
    return within(what, limits, (signal) => work({ ...options, signal }))
  }

  sync(options?: CallOptions): Promise<void> {
    return this.syncEdits(options, (signal) => this.files.flush(signal))
  }

  /** Does not wait for queued files. `afterwards` runs under the same timeout. */
  async syncEdits(
    options: CallOptions = {},
    afterwards?: (signal: AbortSignal) => Promise<void>,
  ): Promise<void> {
    checkOptions('sync', options, ['timeoutMs', 'signal'])
    await this.whileSyncable(options, async (signal) => {
      await this.#replica.logSync.sync(signal)
      await afterwards?.(signal)
    })

    if (this.evictionError !== undefined) {
      throw this.evictionError
    }
  }

  /** Runs the work like `runCall`, but also rejects as soon as the document cannot sync. */
  async whileSyncable(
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

  // ---- versions, roster and deletion ------------------------------------------------------------

  versionAt(date: Date, options?: CallOptions): Promise<DocumentVersion> {
    return downloadVersion(this, this.#replica.logSync, date, options)
  }

  restore(version: DocumentVersion, options?: CallOptions): Promise<void> {
    return restoreVersion(this, version, options)
  }

  /** Appends the entries that `build` returns, until it has none left and the edge has them all. */
  async changeRoster(what: string, build: BuildRosterEntry, options?: CallOptions) {
    const { logSync } = this.#replica
    if (this.role === undefined) {
      throw new WaypostError('not-allowed', `${what}: this client is not a member`, {
        hint: 'Ask an admin for a new invitation.',
      })
    }

    if (logSync.refusal?.isPermanent) {
      throw logSync.refusal.error
    }

    const { promise, resolve, reject } = Promise.withResolvers<void>()
    const cancel = logSync.changeRoster({ build, resolve, reject })
    await this.runCall(what, () => promise, options).finally(cancel)
  }

  async delete(options?: CallOptions): Promise<void> {
    // Only an admin may delete, which `changeRoster` enforces. A room's document lists no members
    // who could be asked, so we throw an error that explains this.
    if (this.role !== 'admin') {
      this.members.requireMemberList('delete')
    }

    const { membership } = this.#replica
    this.#isDeleting = true

    try {
      await this.changeRoster('delete', () => membership.changes.delete(), options)
    } catch (error) {
      // The edge does not confirm a deletion separately. It tells all members that the document is
      // deleted, including us, which rejects every pending change. So that error means success.
      const isDeleted = error instanceof WaypostError && error.code === 'deleted'
      if (!isDeleted) {
        throw error
      }
    } finally {
      this.#isDeleting = false
    }

    const withdrawAll = async () => {
      for (const member of membership.roster.members) {
        await this.members.withdrawShare(member)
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
    await saveBeforeClosing(this, this.#replica)

    this.doc.once('update', () => {
      this.wasEditedAfterClosing = true
      this.#listeners.emit('status')
    })
    onDetached?.()

    // If the device's storage hangs, `saved` stays `memory`.
    await withDeadline(this.#replica.close(), CLOSE_STORAGE_MS, () => {})
    this.#lifetime.abort(new WaypostError('closed', 'this document is closed'))
    this.#onClosed()
  }
}
