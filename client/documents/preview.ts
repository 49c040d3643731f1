// Shows a document's stored copy while the client is still starting. Nothing is verified here,
// because the device stores only what it has verified.
//
// A preview acts like another tab: it reads the copy, and stores the user's edits as pending. It
// stops before the client loads the same copy, so nothing is handed over but the Y.Doc.

import type * as Y from 'yjs'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import type { WaypostError } from '../../protocol/core/base/errors.ts'
import { isUnguessable } from '../../protocol/core/crypto/passphrase-key.ts'
import type { Waypost } from '../core/index.ts'
import {
  delayClientUntil,
  type EarlyStorage,
  ignoreStorageFailure,
  openEarlyStorage,
} from '../core/internals.ts'
import type { Role } from './api.ts'
import type { DocumentTarget } from './arguments.ts'
import { diverged, openDiscardChannel } from './divergence.ts'
import { loadOrDeriveSeed } from './password-seeds.ts'
import { problemError, reportUncaught } from './problems.ts'
import { readShortcut } from './shortcuts.ts'
import { queueFolder } from './storage-keys.ts'
import { StoredCopy, TAB_ID_BYTES } from './stored-copy.ts'
import { applyUpdates } from './updates.ts'

/** What this device has stored of a document. */
interface StoredContent {
  readonly id: string
  readonly role: Role
  readonly storedCopy: StoredCopy
  readonly updates: Uint8Array[]
  /** True if attached files wait on this device for their upload. */
  readonly hasQueuedFiles: boolean
}

interface PreviewListener {
  /** Called when `saved` or `error` may have changed. */
  onChange(): void
  /** Called when the user has signed out or discarded the edits in any tab, or storage is gone. */
  onEnd(error: WaypostError): void
}

export class Preview {
  readonly id: string
  readonly identityId: string
  readonly role: Role
  /** True while `show` runs. Its transaction has this object as its origin. */
  isShowing = false
  readonly #storage: EarlyStorage
  readonly #content: StoredContent
  /** Tells us when another tab discards the document's unsent edits. */
  readonly #discardChannel: BroadcastChannel | undefined
  #isDiscarded = false
  #stopping: Promise<void> | undefined

  /**
   * Resolves to undefined if the document has to wait for the client. That includes a failure of
   * the storage, because the client reads the same entries, and then repairs or reports it.
   */
  static async open(waypost: Waypost, target: DocumentTarget): Promise<Preview | undefined> {
    const opening = openEarlyStorage(waypost, 'documents')
    const reading = opening
      .then((storage) => storage && readContent(waypost, storage, target))
      .catch(ignoreStorageFailure)

    // Starting the client blocks the page's thread, so a quick read goes first. The read is slow
    // only with a guessable password, whose key must be derived again on every page load.
    if (target.password === undefined || isUnguessable(target.password)) {
      delayClientUntil(waypost, reading)
    }

    const [storage, content] = await Promise.all([opening, reading])
    if (storage === undefined || content === undefined) {
      void storage?.close()
      return undefined
    }

    // What we have read may include edits that another tab discards while we wait.
    const preview = new Preview(storage, content)
    if ((await storage.isAllowed) && !preview.#isDiscarded) {
      return preview
    }

    await preview.close()
    return undefined
  }

  private constructor(storage: EarlyStorage, content: StoredContent) {
    this.id = content.id
    this.identityId = storage.identityId
    this.role = content.role
    this.#storage = storage
    this.#content = content

    this.#discardChannel = openDiscardChannel(storage.network, storage.identityId, content.id)
    this.#discardChannel?.addEventListener('message', () => {
      this.#isDiscarded = true
    })
  }

  show(doc: Y.Doc, { onChange, onEnd }: PreviewListener): void {
    const { storedCopy, updates } = this.#content
    storedCopy.setCommitListener(onChange)
    void this.#storage.ended.then(onEnd)

    this.#discardChannel?.addEventListener('message', () => {
      diverged.add(doc)
      void storedCopy.freeze()
      onEnd(problemError('discarded'))
    })

    // An observer or a malicious writer's update can throw. The client deals with any damage.
    try {
      this.isShowing = true
      applyUpdates(doc, updates.splice(0), this)
    } catch (error) {
      reportUncaught(error)
    } finally {
      this.isShowing = false
    }
  }

  /** Returns false if the edit is not going to be stored. */
  store(update: Uint8Array): boolean {
    const mayStore = this.role !== 'read' && this.#stopping === undefined
    if (mayStore) {
      this.#content.storedCopy.addPending(update)
    }

    return mayStore
  }

  /** The safest place that the edits which we have accepted have reached. */
  get saved(): 'memory' | 'device' | 'edge' {
    const { storedCopy, hasQueuedFiles } = this.#content
    if (!storedCopy.isStored) {
      return 'memory'
    }

    // An edit stays pending, even across visits, until the edge has confirmed it.
    return storedCopy.pending.size > 0 || hasQueuedFiles ? 'device' : 'edge'
  }

  get failure(): Error | undefined {
    return this.#content.storedCopy.failure
  }

  /** Commits the edits so far, and accepts no more. `saved` says whether that has worked. */
  stopStoring(): Promise<void> {
    this.#stopping ??= this.#content.storedCopy.commit().then(() => this.#storage.close())
    return this.#stopping
  }

  close(): Promise<void> {
    this.#discardChannel?.close()
    return this.stopStoring()
  }
}

/**
 * Resolves to undefined unless the device has the content, and was a member at its last sync. The
 * id comes from a *shortcut*, a record of which document the same target led to last time.
 */
async function readContent(
  waypost: Waypost,
  early: EarlyStorage,
  target: DocumentTarget,
): Promise<StoredContent | undefined> {
  const { room, password } = target
  const hasPassword = room !== undefined && password !== undefined
  const seed = hasPassword ? await loadOrDeriveSeed(waypost, early, { room, password }) : undefined

  const id = await readShortcut(early, { ...target, seed })
  if (id === undefined) {
    return undefined
  }

  const storedCopy = new StoredCopy({
    storage: early.storage,
    name: id,
    tab: toBase64url(early.suite.random(TAB_ID_BYTES)),
    isServerCopy: false,
    isRosterOnly: false,
    freeStorage: async () => false, // Until the client runs, we delete nothing to make space.
  })

  const [{ updates }, queuedFiles] = await Promise.all([
    storedCopy.load(),
    early.storageOf('attachments').list(queueFolder(id), { limit: 1 }),
  ])

  const { role, hadContent } = storedCopy
  if (role === undefined || !hadContent) {
    return undefined
  }

  return { id, role, storedCopy, updates, hasQueuedFiles: queuedFiles.length > 0 }
}
