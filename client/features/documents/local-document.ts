// A Y.Doc together with this device's copy of it. This is all that a page needs in order to show a
// stored document and to save its edits, so it works before the client has started. A replica
// (replica.ts) later syncs the same object with the edge and with peers.
//
// A Y.Doc can neither refuse an edit nor forget one, and later edits depend on earlier ones. So
// once a reader has edited it, or its unsent edits have been discarded, it has *diverged*: it still
// receives edits, but nothing in it is ever stored or sent again.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { unlessThrown } from '../../../protocol/core/base/formats/parsing.ts'
import { problemError } from '../../../protocol/features/documents/problems.ts'
import type { ContentView, Place } from '../../../protocol/features/documents/sync-types.ts'
import { BOOKKEEPING_MARK } from '../../host/index.ts'
import type { Role } from './api.ts'
import { type StoredContent, StoredCopy } from './storage/stored-copy.ts'
import { LocalVault, reportUncaught, type VaultStore } from './vault/local-vault.ts'
import { FOLDERS } from './vault/storage-keys.ts'
import { Doc, DocBinding, encodeStateAsUpdate, hasContent, onNextEdit } from './yjs.ts'

const TAB_ID_BYTES = 9

/** Divergence belongs to the Y.Doc, because an application can open one a second time. */
const diverged = new WeakSet<Doc>()

export class LocalDocument implements ContentView {
  readonly doc: Doc

  /** Its `onChange` is also called whenever anything that `ContentView` shows may have changed. */
  readonly vault = new LocalVault()
  readonly copy = new StoredCopy(this.vault)

  /**
   * Undefined while it is not known. Edits are then kept, because we may turn out to be a writer.
   */
  role: Role | undefined

  /** True if `load` has found the whole content on this device. */
  hadContent = false

  /** True once the unsent edits have been given up, in any tab. */
  isDiscarded = false

  // The owner sets these: first the application's document, and then its replica.

  /** Passes an edit on to others. Returns the time if it has reached the other clients live. */
  shareEdit = (_update: Uint8Array): number | undefined => undefined

  /** Called at the application's first edit after `detach`, which is not saved. */
  onLostEdit = (): void => {}

  readonly #binding: DocBinding
  #isClosed = false
  #wasEditedAfterClosing = false

  /** Whatever the Y.Doc already has counts as an edit. */
  constructor(doc = new Doc()) {
    this.doc = doc
    this.vault.onDiscard = () => void this.#giveUpEdits()
    this.#binding = new DocBinding(doc, {
      onEdit: (update, isCleanup) => this.#saveEdit(update, isCleanup),
      onDamage: () => this.vault.onChange(),
    })

    if (hasContent(doc)) {
      this.#saveEdit(encodeStateAsUpdate(doc), false)
    }
  }

  /**
   * Shows the stored content, and saves the edits so far. With `isBookkeeping`, `signOut()` does
   * not wait for this document's edits.
   */
  load(store: VaultStore, content: StoredContent, isBookkeeping = false): void {
    if (this.hasDiverged) {
      throw problemError('discarded')
    }
    if (this.#isClosed) {
      throw new WaypostError('closed', 'this document is closed')
    }

    const tabId = toBase64url(crypto.getRandomValues(new Uint8Array(TAB_ID_BYTES)))
    this.vault.load(store, content)
    const earlierEdits = this.copy.load(content, isBookkeeping ? BOOKKEEPING_MARK + tabId : tabId)
    this.hadContent = content.isComplete

    for (const update of earlierEdits) {
      this.#saveEdit(update, false)
    }

    const pendingUpdates = content.pending.map(([, update]) => update)
    this.apply([...content.rows.map(({ update }) => update), ...pendingUpdates])
  }

  // ---- edits and updates ------------------------------------------------------------------------

  /** Every edit of the application starts here. */
  #saveEdit(update: Uint8Array, isCleanup: boolean): void {
    // Only a writer passes on the formatting that Yjs has cleaned up.
    const isWriter = this.role === 'write' || this.role === 'admin'
    if (this.hasDiverged || (isCleanup && !isWriter)) {
      return
    }

    if (this.role === 'read') {
      diverged.add(this.doc)
    } else {
      this.copy.addPending(update, { sentLiveAtMs: this.shareEdit(update) })
    }

    this.vault.onChange()
  }

  /**
   * Applies updates from anywhere but the application, and passes what they have changed to
   * `onChange`. Returns true if they may be new.
   */
  apply(updates: readonly Uint8Array[], onChange?: (update: Uint8Array) => void): boolean {
    if (this.#isClosed || updates.length === 0) {
      return false
    }

    try {
      return !this.isDamaged && this.#binding.apply(updates, onChange)
    } catch (error) {
      // An observer may have thrown after the update was applied.
      reportUncaught(error)
      return true
    } finally {
      // A damaged copy still syncs. If it kept a later harmful update, it would append that again
      // whenever a checkpoint leaves it out, and merged with the user's edits.
      if (this.isDamaged) {
        this.copy.dropHarmful()
      }
    }
  }

  /** Returns what the Y.Doc has beyond the log, as one compact update, unless it is unusable. */
  encodeUnloggedContent(): Uint8Array | undefined {
    if (this.isDamaged || this.hasDiverged) {
      return undefined
    }

    // A malicious writer's content can make Yjs throw here.
    return unlessThrown(() => encodeStateAsUpdate(this.doc, this.copy.coverage.stateVector))
  }

  // ---- how safe the edits are -------------------------------------------------------------------

  get isDamaged(): boolean {
    return this.#binding.isDamaged
  }

  get hasDiverged(): boolean {
    return diverged.has(this.doc)
  }

  /** The safest place that everything in the Y.Doc, and every attached file, has reached. */
  get saved(): Place {
    return this.#findPlace(this.copy.pending.size > 0)
  }

  /** The application's `saved`. A save indicator should not react to other people's typing. */
  get ownWorkSaved(): Place {
    return this.#findPlace([...this.copy.pending].some(({ isUnrelated }) => !isUnrelated))
  }

  #findPlace(hasPendingEdits: boolean): Place {
    const cannotBeSaved = this.isDamaged || this.hasDiverged || this.#wasEditedAfterClosing
    if (cannotBeSaved || this.vault.isFrozen || this.vault.store?.isEvicted()) {
      return 'memory'
    }

    if (!hasPendingEdits) {
      return this.vault.hasQueuedFiles ? 'device' : 'edge'
    }

    return this.#isOnDisk ? 'device' : 'memory'
  }

  get #isOnDisk(): boolean {
    const { store, isStored } = this.vault
    return isStored && store?.isPersistent === true && !store.isEvicted()
  }

  /** True if the edge lacks edits that were made on this device. */
  get hasUnsentEdits(): boolean {
    return [...this.copy.pending].some(({ isOwn }) => isOwn)
  }

  /**
   * True if closing would lose the user's own work. Unlike `saved`, this ignores other people's
   * edits, edits made after closing, and edits that a deletion or the user has given up.
   */
  get hasEditsAtRisk(): boolean {
    const hasUnsavableEdits = this.hasDiverged || this.#binding.hasEditsSinceDamage
    const hasLostFiles = this.vault.hasQueuedFiles && this.vault.store?.isEvicted()
    const isAtRisk = hasUnsavableEdits || hasLostFiles || (this.hasUnsentEdits && !this.#isOnDisk)

    return isAtRisk && !this.vault.isFrozen
  }

  // ---- discarding and closing -------------------------------------------------------------------

  /** Drops the unsent edits in all tabs. `discardFiles` does the same for the queued files. */
  discard(discardFiles?: () => Promise<void>): Promise<void> {
    const { store, id } = this.vault

    return this.#giveUpEdits(async () => {
      if (store !== undefined && id !== undefined) {
        const folders = [`${FOLDERS.pending}${id}/`, `${FOLDERS.posts}${id}/`]
        const stored = await store.storage.listTogether(folders)
        await store.storage.commit(new Map(stored.map(([key]) => [key, undefined])))
        await discardFiles?.()
        this.vault.tellTabs('discarded')
      }
    })
  }

  /** The application is told only at the end, because it may reopen the document at once. */
  async #giveUpEdits(deleteStored?: () => Promise<void>): Promise<void> {
    diverged.add(this.doc)
    const freezing = this.vault.freeze()
    this.vault.onChange()

    try {
      await freezing
      await deleteStored?.()
    } finally {
      this.isDiscarded = true
      this.vault.onChange()
    }
  }

  /** Stops following the Y.Doc. No later edit is saved. */
  detach(): void {
    if (!this.#isClosed) {
      this.#isClosed = true
      this.#binding.detach()

      onNextEdit(this.doc, () => {
        this.#wasEditedAfterClosing = true
        this.vault.onChange()
        this.onLostEdit()
      })
    }
  }
}
