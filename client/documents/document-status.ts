// Derives an open document's status from its *replica*, which connects the Y.Doc to this device's
// storage and to the edge. A *problem* is a code for why the document cannot sync or save.
// Each of the three errors answers a different question:
//
// - `error`: what is wrong now?
// - `syncError`: why would `sync()` fail?
// - `lossError`: would closing the document lose edits?

import { WaypostError } from '../../protocol/core/base/errors.ts'
import type { FeatureHost } from '../core/index.ts'
import type { Role } from './api.ts'
import { type DocumentProblem, problemError, unsavedEditsError } from './problems.ts'
import type { QueuedFiles } from './queued-files.ts'
import type { Replica } from './replica.ts'
import { findProblem, findSyncError, isShutOut } from './replica-problems.ts'

type Place = 'memory' | 'device' | 'edge'

/** The base class of `SyncedDocument` (synced-document.ts). */
export abstract class DocumentStatus {
  /** The attached files that wait on this device for their upload. */
  abstract readonly files: QueuedFiles
  /** True if the Y.Doc was edited after the document had closed. Such edits are not saved. */
  protected wasEditedAfterClosing = false
  readonly #host: FeatureHost
  readonly #replica: Replica
  #cachedError: WaypostError | undefined
  #wasOpenedByApplication = false

  constructor(host: FeatureHost, replica: Replica) {
    this.#host = host
    this.#replica = replica
  }

  // ---- access and syncing -----------------------------------------------------------------------

  get role(): Role | undefined {
    const hasNoRole = this.hasLostAccess || isShutOut(this.#replica)
    return hasNoRole ? undefined : this.#replica.membership.role
  }

  get synced(): boolean {
    return this.#replica.logSync.isSynced
  }

  /** True if the Y.Doc has its content, from this device or because it has just caught up. */
  get hasContent(): boolean {
    return this.synced || this.#replica.storedCopy.hadContent
  }

  /** Why the latest attempt to connect has failed, if it has. */
  get outageError(): WaypostError | undefined {
    return this.#replica.logSync.hasConnectionFailed ? this.delayError : undefined
  }

  /** Explains a timeout. The cause may be an attempt that is still waiting, as for its token. */
  get delayError(): WaypostError | undefined {
    const cause = this.#replica.logSync.connectionError
    if (cause === undefined || cause instanceof WaypostError) {
      return cause
    }

    return new WaypostError('edge-unreachable', 'could not connect to the edge', { cause })
  }

  /** The most serious problem, if there are several. */
  get problem(): DocumentProblem | undefined {
    return findProblem(this.#replica)
  }

  get hasLostAccess(): boolean {
    return this.problem === 'removed' || this.problem === 'deleted'
  }

  /** True if the document is deleted, and this device has stopped storing it. */
  get isErased(): boolean {
    return this.problem === 'deleted' && this.#replica.storedCopy.isFrozen
  }

  /** True if the edge has refused our connection, but may accept a later one. */
  get isRefusedForNow(): boolean {
    return this.#replica.logSync.refusal?.isPermanent === false
  }

  /** True if the document will not sync again unless it is reopened. */
  get hasStoppedSyncing(): boolean {
    const isRefusedForGood = this.#replica.logSync.refusal?.isPermanent === true
    return this.problem === 'removed' || this.problem === 'damaged' || isRefusedForGood
  }

  /**
   * The error for `problem`, or else for a refused file. It stays the same object for as long as
   * its cause lasts.
   */
  get error(): WaypostError | undefined {
    const { problem } = this
    const { logSync, storedCopy } = this.#replica
    if (problem === undefined) {
      return this.files.error
    }

    // If the problem has made the edge refuse our connection, that error has the details.
    const refusalError = logSync.refusal?.error
    const isExplainedByRefusal = problem === 'refused' || problem === refusalError?.code
    if (isExplainedByRefusal) {
      return refusalError
    }

    if (this.#cachedError?.code !== problem) {
      const cause = problem === 'storage-failed' ? storedCopy.failure : undefined
      this.#cachedError = problemError(problem, cause)
    }

    return this.#cachedError
  }

  /** Unlike `error`, this ignores failed storage, because edits can still reach the edge then. */
  get syncError(): WaypostError | undefined {
    return findSyncError(this.#replica)
  }

  // ---- how safe the edits are -------------------------------------------------------------------

  /** False if only the background sync has used the document, so the user cannot have edited it. */
  get wasOpenedByApplication(): boolean {
    return this.#wasOpenedByApplication
  }

  markOpenedByApplication(): void {
    this.#wasOpenedByApplication = true
  }

  /** The safest place that everything in the Y.Doc, and every attached file, has reached. */
  get saved(): Place {
    return this.#findPlace({ hasPendingEdits: this.#replica.storedCopy.pending.size > 0 })
  }

  /** The application's `saved`. A save indicator should not react to other people's typing. */
  get ownWorkSaved(): Place {
    return this.#findPlace({ hasPendingEdits: this.#replica.storedCopy.hasPendingOwnWork })
  }

  #findPlace({ hasPendingEdits }: { hasPendingEdits: boolean }): Place {
    const { isDamaged, hasDiverged } = this.#replica

    // A Y.Doc is *damaged* if a malicious update has broken it. It has *diverged* if it contains
    // edits that must never be saved, such as those of a user who may only read.
    const cannotBeSaved = isDamaged || hasDiverged || this.wasEditedAfterClosing
    const hasLostStorage = this.isErased || this.evictionError !== undefined
    if (cannotBeSaved || hasLostStorage) {
      return 'memory'
    }

    if (!hasPendingEdits) {
      return this.files.isEmpty ? 'edge' : 'device'
    }

    return this.#isOnDisk ? 'device' : 'memory'
  }

  /** True if the edge has everything, except for files that it has refused. */
  get hasNothingToUpload(): boolean {
    const hasOnlyRefusedFiles =
      this.#replica.storedCopy.pending.size === 0 && this.files.areAllRefused
    return this.saved === 'edge' || hasOnlyRefusedFiles
  }

  /**
   * True if closing would lose the user's own work. Unlike `saved`, this ignores other people's
   * edits, edits made after closing, and edits that the user has given up.
   */
  get hasEditsAtRisk(): boolean {
    const { storedCopy, isDiscarded, hasUnsentEdits, hasUnsavableEdits } = this.#replica

    // A *frozen* copy is no longer written to. That follows a deletion, or `discardUnsent()`.
    const areEditsGivenUp = isDiscarded || storedCopy.isFrozen
    if (!this.wasOpenedByApplication || areEditsGivenUp) {
      return false
    }

    const hasLostFiles = !this.files.isEmpty && this.evictionError !== undefined
    return hasUnsavableEdits || hasLostFiles || (hasUnsentEdits && !this.#isOnDisk)
  }

  /** The error for edits that closing the document has lost, or would lose now. */
  get lossError(): WaypostError | undefined {
    if (!this.hasEditsAtRisk) {
      return undefined
    }

    const cause = this.evictionError ?? this.error ?? this.#replica.logSync.connectionError
    return unsavedEditsError(cause)
  }

  /** The error that has closed the client, such as a sign-out. A plain `close()` leaves none. */
  get clientError(): WaypostError | undefined {
    return this.#host.error
  }

  /**
   * Set if the browser has deleted this site's storage. Even the edge's copy may then be out of
   * reach, because its keys were here.
   */
  protected get evictionError(): WaypostError | undefined {
    return this.clientError?.reason === 'storage-evicted' ? this.clientError : undefined
  }

  /** A temporary identity's storage lives only in memory. */
  get #isOnDisk(): boolean {
    const { isPersistent } = this.#host.self
    return isPersistent && this.#replica.storedCopy.isStored && this.evictionError === undefined
  }
}
