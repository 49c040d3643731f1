// Applies remote updates to a Y.Doc, and tells them apart from the application's own edits, on
// behalf of replica.ts. It also notices when the Y.Doc can no longer be saved.
//
// A Y.Doc has *diverged* if it has edits that must never be saved, such as a reader's. That is
// recorded in a global set, because the application can reopen the same Y.Doc with a new binding.
// It is *damaged* if a transaction has failed to finish, which a *harmful* update can cause.

import * as Y from 'yjs'
import { unlessThrown } from '../../protocol/core/base/unless-thrown.ts'
import { oncePerMicrotask } from '../core/index.ts'
import { diverged } from './divergence.ts'
import type { Membership } from './membership.ts'
import type { StoredCopy } from './stored-copy.ts'
import type { UpdateSource } from './sync-peer.ts'
import { applyUpdates, classifyChange } from './updates.ts'

export interface DocBindingOptions {
  readonly doc: Y.Doc
  readonly membership: Membership
  readonly storedCopy: StoredCopy
  /** The Yjs origin of the transactions that we start. Any other transaction is a local edit. */
  readonly origin: object
  /** Once this returns true, no more updates are applied. */
  isClosed(): boolean
  onLocalEdit(update: Uint8Array): void
  /** Called with what `apply` has changed in the Y.Doc. */
  onRemoteUpdate(update: Uint8Array, source: UpdateSource): void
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

  /** A damaged Y.Doc never finishes its transactions, so later edits pile up inside Yjs. */
  get hasEditsSinceDamage(): boolean {
    return this.#isDamaged && this.#options.doc._transactionCleanups.some(({ local }) => local)
  }

  /**
   * Returns what the Y.Doc has beyond the edge's log, as one compact update. Returns undefined if
   * the Y.Doc is unusable, in which case the caller merges the stored edits instead.
   */
  encodeUnloggedContent(): Uint8Array | undefined {
    const { doc, storedCopy } = this.#options
    if (this.#isDamaged || diverged.has(doc)) {
      return undefined
    }

    // A malicious writer's content can make Yjs throw here.
    return unlessThrown(() => Y.encodeStateAsUpdate(doc, storedCopy.coverage.stateVector))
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
    const { doc, storedCopy, origin, isClosed, onError } = this.#options

    // The application's server never applies a document's content.
    if (isClosed() || storedCopy.isServerCopy || updates.length === 0) {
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
      storedCopy.dropHarmful()
    }
  }

  /**
   * Like `apply`, but also tells whether the update may be new, and so worth storing. It may be new
   * if it has changed the Y.Doc, or if Yjs is holding back updates whose dependencies are missing,
   * because it could be one of those.
   */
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
      // Normally `apply` has started this transaction. If it is not running, the application has
      // reused our origin, which it can see in the events of the Y.Doc.
      const source = this.#applyingFrom ?? 'local'
      onRemoteUpdate(update, source)
      return
    }

    // After a remote update, Yjs cleans up formatting in a transaction that looks like a local
    // edit. Only a writer reports that. A reader, or a client that has no role yet, ignores it.
    const followsRemoteUpdate = this.#applyingFrom !== undefined
    if (followsRemoteUpdate && !membership.isWriter) {
      return
    }

    onLocalEdit(update)
  }

  /**
   * Marks the Y.Doc as diverged if a reader edits it. A client that has no role yet may turn out to
   * be a writer, so its edits are kept. Yjs calls this before it reports the transaction's update.
   */
  readonly #detectReaderEdit = (transaction: Y.Transaction): void => {
    const { doc, membership, origin, onProblem } = this.#options
    if (transaction.origin === origin || !membership.isReader) {
      return
    }

    const change = classifyChange(transaction)
    const isCleanupByYjs = change === 'deleted-formatting' && this.#applyingFrom !== undefined
    if (change === 'nothing' || isCleanupByYjs) {
      return
    }

    diverged.add(doc)
    onProblem()
  }

  /** A transaction that fails emits no final event, so we check shortly after each has begun. */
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
