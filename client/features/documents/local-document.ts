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
import { BOOKKEEPING_MARK, openTabChannel } from '../../host/index.ts'
import type { Role } from './api.ts'
import { FOLDERS } from './storage/keys.ts'
import { type DocumentStore, type StoredContent, StoredCopy } from './storage/stored-copy.ts'
import { Doc, DocBinding, encodeStateAsUpdate, hasContent, onNextEdit } from './yjs.ts'

const TAB_ID_BYTES = 9

/** Divergence belongs to the Y.Doc, because an application can open one a second time. */
const diverged = new WeakSet<Doc>()

/** What one tab tells all copies of a document on this device, including its own. */
type TabNews = 'discarded' | 'files changed'

export function openDocumentChannel(store: DocumentStore, id: string) {
  const name = `waypost document ${store.network} ${store.identityId} ${id}`
  return store.isPersistent ? openTabChannel(name) : undefined
}

/**
 * Reports an error that no caller can catch. Unlike a throw, this does not crash a Node process.
 * That matters because a malicious edit can make an observer throw.
 */
export function reportUncaught(error: unknown): void {
  // biome-ignore lint/suspicious/noConsole: Node has no reportError
  ;(globalThis.reportError ?? console.error)(error)
}

export class LocalDocument implements ContentView {
  readonly doc: Doc
  readonly copy = new StoredCopy(() => this.onChange())

  /**
   * Undefined while it is not known. Edits are then kept, because we may turn out to be a writer.
   */
  role: Role | undefined

  /** True if `load` has found the whole content on this device. */
  hadContent = false

  /** True while attached files wait on this device for their upload. */
  hasQueuedFiles = false

  /** True once the unsent edits have been given up, in any tab. */
  isDiscarded = false

  /** True until the application gets the Y.Doc, if a room's feed has opened the document. */
  isOnlyForFeeds = false

  // The owner sets these: first the application's document, and then its replica.

  /** Called whenever anything that `ContentView` shows may have changed. */
  onChange = (): void => {}

  /** Passes an edit on to others. Returns the time if it has reached the other clients live. */
  shareEdit = (_update: Uint8Array): number | undefined => undefined

  /** Until a replica reads the queue of files, we assume that there are some. */
  onFilesChange = (): void => {
    this.hasQueuedFiles = true
  }

  /** Called at the application's first edit after `close`, which is not saved. */
  onLostEdit = (): void => {}

  readonly #binding: DocBinding
  #channel: BroadcastChannel | undefined
  #isClosed = false
  #wasEditedAfterClosing = false

  /** Whatever the Y.Doc already has counts as an edit. */
  constructor(doc = new Doc()) {
    this.doc = doc
    this.#binding = new DocBinding(doc, {
      onEdit: (update, isCleanup) => this.#saveEdit(update, isCleanup),
      onDamage: () => this.onChange(),
    })

    if (hasContent(doc)) {
      this.#saveEdit(encodeStateAsUpdate(doc), false)
    }
  }

  /**
   * Shows the stored content, and saves the edits so far. With `isBookkeeping`, `signOut()` does
   * not wait for this document's edits.
   */
  load(store: DocumentStore, content: StoredContent, isBookkeeping = false): void {
    if (this.hasDiverged) {
      throw problemError('discarded')
    }
    if (this.#isClosed) {
      throw new WaypostError('closed', 'this document is closed')
    }

    const tabId = toBase64url(crypto.getRandomValues(new Uint8Array(TAB_ID_BYTES)))
    const earlierEdits = this.copy.load(
      store,
      content,
      isBookkeeping ? BOOKKEEPING_MARK + tabId : tabId,
    )
    this.hadContent = content.isComplete
    this.hasQueuedFiles = content.hasQueuedFiles

    this.#channel = openDocumentChannel(store, content.id)
    this.#channel?.addEventListener('message', ({ data }: MessageEvent<TabNews>) =>
      data === 'discarded' ? void this.#giveUpEdits() : this.onFilesChange(),
    )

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

    this.onChange()
  }

  /**
   * Applies updates from anywhere but the application, and passes what they have changed to
   * `onChange`. Returns true if they may be new.
   */
  apply(updates: readonly Uint8Array[], onChange?: (update: Uint8Array) => void): boolean {
    if (this.#isClosed || this.isDamaged || updates.length === 0) {
      return false
    }

    try {
      return this.#binding.apply(updates, onChange)
    } catch (error) {
      // An observer may have thrown after the update was applied.
      reportUncaught(error)
      return true
    } finally {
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
    if (cannotBeSaved || this.copy.isFrozen || this.copy.store?.isEvicted()) {
      return 'memory'
    }

    if (!hasPendingEdits) {
      return this.hasQueuedFiles ? 'device' : 'edge'
    }

    return this.#isOnDisk ? 'device' : 'memory'
  }

  get #isOnDisk(): boolean {
    const { store, isStored } = this.copy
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
    const hasLostFiles = this.hasQueuedFiles && this.copy.store?.isEvicted()
    const isAtRisk = hasUnsavableEdits || hasLostFiles || (this.hasUnsentEdits && !this.#isOnDisk)

    return isAtRisk && !this.copy.isFrozen
  }

  // ---- discarding and closing -------------------------------------------------------------------

  /** Drops the unsent edits in all tabs. `discardFiles` does the same for the queued files. */
  discard(discardFiles?: () => Promise<void>): Promise<void> {
    const { store, id } = this.copy

    return this.#giveUpEdits(async () => {
      if (store !== undefined && id !== undefined) {
        const folders = [`${FOLDERS.pending}${id}/`, `${FOLDERS.posts}${id}/`]
        const stored = await store.storage.listTogether(folders)
        await store.storage.commit(new Map(stored.map(([key]) => [key, undefined])))
        await discardFiles?.()
        this.tellTabs('discarded')
      }
    })
  }

  /** The application is told only at the end, because it may reopen the document at once. */
  async #giveUpEdits(deleteStored?: () => Promise<void>): Promise<void> {
    diverged.add(this.doc)
    const freezing = this.copy.freeze()
    this.onChange()

    try {
      await freezing
      await deleteStored?.()
    } finally {
      this.isDiscarded = true
      this.onChange()
    }
  }

  tellTabs(news: TabNews): void {
    const { store, id } = this.copy
    const channel = store && openDocumentChannel(store, id as string)

    channel?.postMessage(news)
    channel?.close()
  }

  /** Stops following the Y.Doc at once, and resolves after a last attempt to store everything. */
  close(): Promise<void> {
    if (!this.#isClosed) {
      this.#isClosed = true
      this.#binding.detach()
      this.#channel?.close()

      onNextEdit(this.doc, () => {
        this.#wasEditedAfterClosing = true
        this.onChange()
        this.onLostEdit()
      })
    }

    return this.copy.close()
  }
}
