// Applies remote updates to a Y.Doc, and tells them apart from the application's own edits, on
// behalf of replica.ts. It also notices when the Y.Doc can no longer be saved.
//
// A Y.Doc has *diverged* if it has edits that must never be saved, such as a reader's. It is
// *damaged* if a transaction has failed to finish, which a malicious update can cause.

import type * as Y from 'yjs'
import { oncePerMicrotask } from '../core/index.ts'
import type { DeviceLog } from './device-log.ts'
import { diverged } from './divergence.ts'
import type { Membership } from './membership.ts'
import type { UpdateSource } from './peer-sync.ts'
import { applyUpdates, isFormatCleanup } from './updates.ts'

export interface DocBindingOptions {
  readonly doc: Y.Doc
  readonly membership: Membership
  /** This device's stored copy of the document. */
  readonly device: DeviceLog
  /** The Yjs origin of the transactions that we start. Any other transaction is a local edit. */
  readonly origin: object
  /** Once this returns true, no more updates are applied. */
  isClosed(): boolean
  onLocalEdit(update: Uint8Array): void
  /** Called with what `apply` has changed in the Y.Doc. */
  onRemoteUpdate(update: Uint8Array, source: UpdateSource | undefined): void
  /** Called when the Y.Doc has diverged or has been damaged. */
  onProblem(): void
  /** Called if applying an update throws, for example in one of the application's observers. */
  onError(error: unknown): void
}

export class DocBinding {
  readonly #options: DocBindingOptions
  /** Where the updates being applied came from. Undefined outside of `apply`. */
  #applyingFrom: UpdateSource | undefined
  #isDamaged = false

  constructor(options: DocBindingOptions) {
    this.#options = options
  }

  get isDamaged(): boolean {
    return this.#isDamaged
  }

  /** Starts watching for divergence and damage. Edits are reported only after `load`. */
  attach(): void {
    const { doc } = this.#options
    doc.on('afterTransaction', this.#detectReaderEdit)
    doc.on('beforeTransaction', this.#detectDamageSoon)
  }

  detach(): void {
    const { doc } = this.#options
    doc.off('update', this.#reportUpdate)
    doc.off('afterTransaction', this.#detectReaderEdit)
    doc.off('beforeTransaction', this.#detectDamageSoon)
  }

  apply(updates: readonly Uint8Array[], source: UpdateSource): void {
    const { doc, device, origin, isClosed, onError } = this.#options

    // The application's server never applies a document's content.
    if (isClosed() || device.isServerCopy || updates.length === 0) {
      return
    }

    this.#applyingFrom = source

    try {
      applyUpdates(doc, updates, origin)
    } catch (error) {
      onError(error)
    }

    this.#applyingFrom = undefined
    this.#detectDamage()

    // Remove the stored updates that cause the damage, so that the document can be opened again.
    if (this.#isDamaged) {
      device.dropHarmful()
    }
  }

  /** An update may be new if it has changed the Y.Doc, or waits for updates that it depends on. */
  applyOne(update: Uint8Array, source: UpdateSource): { mayBeNew: boolean } {
    const { doc } = this.#options
    let hasChanged = false
    const recordChange = () => {
      hasChanged = true
    }

    doc.on('update', recordChange)
    this.apply([update], source)
    doc.off('update', recordChange)

    const hasMissingDependencies = doc.store.pendingStructs !== null || doc.store.pendingDs !== null
    return { mayBeNew: hasChanged || hasMissingDependencies }
  }

  /**
   * Applies a whole document without reporting it, and then starts reporting changes.
   *
   * We attach our `update` listener only afterwards, because Yjs would otherwise encode the whole
   * document for it. However, an observer may react to the content with an edit of its own. We must
   * not miss that edit, so `listenIfLocal` attaches the listener early if one occurs.
   */
  load(updates: readonly Uint8Array[]): void {
    const { doc, origin } = this.#options
    const listenIfLocal = (transaction: Y.Transaction) => {
      if (transaction.origin !== origin) {
        doc.on('update', this.#reportUpdate)
      }
    }

    doc.off('update', this.#reportUpdate)
    doc.on('beforeObserverCalls', listenIfLocal)
    this.apply(updates, 'log')
    doc.off('beforeObserverCalls', listenIfLocal)
    doc.on('update', this.#reportUpdate) // Yjs ignores a listener that it already has.
  }

  readonly #reportUpdate = (update: Uint8Array, transactionOrigin: unknown): void => {
    const { doc, membership, origin, onLocalEdit, onRemoteUpdate } = this.#options
    if (diverged.has(doc)) {
      return
    }

    if (transactionOrigin === origin) {
      onRemoteUpdate(update, this.#applyingFrom)
      return
    }

    // Yjs cleans up formatting after remote edits. Such a cleanup is not a user's edit, so we
    // ignore it if this client is not allowed to write.
    const followsRemoteUpdate = this.#applyingFrom !== undefined
    if (followsRemoteUpdate && !membership.isWriter) {
      return
    }

    onLocalEdit(update)
  }

  /**
   * Marks the Y.Doc as diverged if a reader edits it. Yjs calls this before it reports the
   * transaction's update.
   */
  readonly #detectReaderEdit = (transaction: Y.Transaction): void => {
    const { doc, membership, origin, onProblem } = this.#options
    if (transaction.origin === origin || !membership.isReader) {
      return
    }

    // Yjs tidies up formatting by itself after a remote edit, and such a transaction is no edit.
    // Nor is one that has changed nothing, which `isFormatCleanup` accepts too.
    const followsRemoteUpdate = this.#applyingFrom !== undefined
    const hasDeletedNothing = transaction.deleteSet.clients.size === 0
    if (isFormatCleanup(transaction) && (followsRemoteUpdate || hasDeletedNothing)) {
      return
    }

    diverged.add(doc)
    onProblem()
  }

  readonly #detectDamageSoon = oncePerMicrotask(() => this.#detectDamage())

  /**
   * Yjs empties `_transactionCleanups` at the end of each transaction. This runs between
   * transactions, so a leftover means that one has thrown midway, and that the Y.Doc is damaged.
   */
  #detectDamage(): void {
    if (this.#isDamaged || this.#options.doc._transactionCleanups.length === 0) {
      return
    }

    this.#isDamaged = true
    this.#options.onProblem()
  }
}
