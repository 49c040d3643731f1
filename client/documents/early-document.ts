// An *early document* is one that a page has opened from its storage before the client has started,
// so that the user can see and edit it at once. It stores those edits on the device.
//
// When the client has started, it opens the same document in the ordinary way. That *successor*
// takes over our Y.Doc, our stored copy and our presence. If the client is refused, or the user
// signs out first, there is no successor, and we end.
//
// Two kinds of users hold a reference to us: the application's handles (early-handle.ts), and the
// client while it loads the successor (first-opening.ts).
//
// A Y.Doc has *diverged* if it holds edits that will never be saved: a reader's, or discarded ones.

import type { Doc } from 'yjs'
import type { WaypostError } from '../../protocol/core/base/errors.ts'
import { Listeners, OpenHandle } from '../core/index.ts'
import type { EarlyStorage, SharedResource } from '../core/internals.ts'
import type { DocumentEvents, Role } from './api.ts'
import { diverged, openDiscardChannel } from './divergence.ts'
import type { EarlyContent } from './early-content.ts'
import { DocumentPresence } from './presence.ts'
import { isVoluntarySignOut, problemError, unsavedEditsError } from './problems.ts'
import type { StoredCopy, StoredCopyOptions } from './stored-copy.ts'

type EarlyState =
  /** We store the edits, even while the successor is loading. */
  | 'open'
  /** The successor stores them. */
  | 'handed-over'
  /** Nobody stores them. */
  | 'ended'

export class EarlyDocument {
  readonly id: string
  readonly role: Role
  readonly doc: Doc
  readonly presence = new DocumentPresence()
  readonly storedCopy: StoredCopy
  /** The signed entries that say who the members are. */
  readonly roster: readonly Uint8Array[]
  readonly events = new Listeners<{ change(): void }>('early document', ['change'])
  readonly #storage: EarlyStorage
  readonly #hasQueuedFiles: boolean
  /** Tells us when another tab discards the document's unsent edits. */
  readonly #discardChannel: BroadcastChannel | undefined
  #state: EarlyState = 'open'
  #referenceCount = 0
  #successor: SharedResource<DocumentEvents> | undefined
  /** Keeps the successor open until our last reference is released. */
  #successorHandle: OpenHandle<DocumentEvents> | undefined
  /** Why edits cannot be saved at the moment. This may clear again. */
  #saveError: WaypostError | undefined
  #endReason: WaypostError | undefined
  #isDiscarded = false

  constructor(storage: EarlyStorage, content: EarlyContent) {
    const { id, role, doc, storedCopy, roster, hasQueuedFiles } = content
    this.id = id
    this.role = role
    this.doc = doc
    this.storedCopy = storedCopy
    this.roster = roster
    this.#storage = storage
    this.#hasQueuedFiles = hasQueuedFiles

    doc.on('update', this.#storeEdit)
    storedCopy.setCommitListener(() => this.#updateStatus())

    // The storage ends if the user signs out in any tab, or if the browser evicts it.
    void storage.ended.then((error) => this.end(error))
    this.#discardChannel = openDiscardChannel(storage.network, storage.identityId, id)
    this.#discardChannel?.addEventListener('message', () => this.#discard())
  }

  get state(): EarlyState {
    return this.#state
  }

  get identityId(): string {
    return this.#storage.identityId
  }

  get error(): WaypostError | undefined {
    return this.#endReason ?? this.#saveError
  }

  /** The safest place that all edits have reached. */
  get saved(): 'memory' | 'device' | 'edge' {
    if (diverged.has(this.doc) || this.#endReason?.reason === 'storage-evicted') {
      return 'memory'
    }

    // An edit stays pending, even across visits, until the edge has confirmed it.
    if (this.storedCopy.pending.size === 0) {
      return this.#hasQueuedFiles ? 'device' : 'edge'
    }

    return this.storedCopy.isStored ? 'device' : 'memory'
  }

  // ---- storing edits ----------------------------------------------------------------------------

  readonly #storeEdit = (update: Uint8Array): void => {
    // A Y.Doc cannot refuse a reader's edit. We mark it as `diverged`, so that it is never saved.
    if (this.role === 'read') {
      diverged.add(this.doc)
    } else {
      this.storedCopy.addPending(update)
    }

    this.#updateStatus()
  }

  #updateStatus(): void {
    const code = this.#saveErrorCode
    if (this.#state === 'open' && code !== this.#saveError?.code) {
      this.#saveError = code === undefined ? undefined : problemError(code, this.storedCopy.failure)
    }

    this.events.emit('change')
  }

  get #saveErrorCode(): 'storage-failed' | 'read-only' | undefined {
    if (this.storedCopy.hasFailed) {
      return 'storage-failed'
    }

    return diverged.has(this.doc) ? 'read-only' : undefined
  }

  // ---- the handover, in the order of its steps --------------------------------------------------

  /**
   * A document shuts down when its last handle closes, and the application's handles move to the
   * successor only later. We therefore open a handle on it, which counts in their place.
   */
  setSuccessor(successor: SharedResource<DocumentEvents>): void {
    this.#successor = successor
    this.#successorHandle = new OpenHandle(successor)
  }

  /** Switches to the client's connection to the storage, and closes ours. */
  async switchToClientStorage(
    client: Pick<StoredCopyOptions, 'storage' | 'freeStorage'>,
  ): Promise<void> {
    await this.storedCopy.moveTo(client)
    await this.#storage.close()
  }

  /** The successor must start listening to the Y.Doc synchronously, or edits would be lost. */
  handOver(): void {
    this.#stopStoring('handed-over')
  }

  /** Why the successor has stopped syncing, if it has. It may still be storing edits. */
  get successorError(): WaypostError | undefined {
    return this.#successor?.state === 'closed' ? this.#successor.error : undefined
  }

  /** True if the successor has taken over and then shut down, so that nobody stores edits. */
  get hasSuccessorShutDown(): boolean {
    // A resource gets its `whenReleased` promise at the moment that it ends.
    const hasSuccessorEnded = this.#successor?.whenReleased !== undefined
    return this.#state === 'handed-over' && hasSuccessorEnded
  }

  // ---- ending -----------------------------------------------------------------------------------

  /** Adds a reference, for a handle or for the successor while it loads. */
  retain(): this {
    this.#referenceCount++
    return this
  }

  /**
   * Drops a reference, and stores the edits so far. Rejects if it was the last reference, and an
   * edit exists only in memory.
   */
  async release(): Promise<void> {
    this.#referenceCount--
    if (this.#referenceCount > 0) {
      return this.storedCopy.commit()
    }

    return this.#shutDown()
  }

  async #shutDown(): Promise<void> {
    // After the handover, the successor stores the edits, and reports any that are lost.
    if (this.#state === 'handed-over') {
      return this.#successorHandle?.close()
    }

    await Promise.all([this.end(), this.#successorHandle?.close()])

    // `end()` returns at once if we had already ended, so the last commit may still be running. We
    // wait for it here. A failed commit does not reject, but leaves `saved` at `memory`.
    await this.storedCopy.commit()

    // Edits that the user has given up, by discarding them or by signing out, are no loss.
    const isGivenUp = this.#isDiscarded || isVoluntarySignOut(this.#endReason)
    if (this.saved === 'memory' && !isGivenUp) {
      throw unsavedEditsError(this.error)
    }
  }

  /** Stores the edits so far, and no later ones. */
  async end(reason?: WaypostError): Promise<void> {
    if (this.#state !== 'open') {
      return
    }

    this.#endReason = reason
    this.#stopStoring('ended')
    await this.storedCopy.commit()
    await this.#storage.close()
  }

  #discard(): void {
    this.#isDiscarded = true
    diverged.add(this.doc)
    void this.storedCopy.freeze()
    void this.end(problemError('discarded'))
  }

  #stopStoring(state: 'handed-over' | 'ended'): void {
    this.doc.off('update', this.#storeEdit)
    this.#discardChannel?.close()

    if (this.#state === 'open') {
      this.#state = state
      this.events.emit('change')
    }
  }
}
