// Tracks a client's open documents. There is one `OpenDocuments` for each client.
//
// A document is opened in up to three steps:
//
// 1. `load` reads it from storage into a *replica*, which holds its Y.Doc and does the syncing.
// 2. `start` begins syncing with the edge. It wraps the replica in a `SyncedDocument`, which adds
//    a status, events and calls. Closing that closes the replica.
// 3. `syncWithPeers` also syncs it with other tabs and peers.
//
// The *background sync* briefly opens documents that the application has not, and skips step 3.

import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import {
  type CallOptions,
  type EdgeAccess,
  type Endpoint,
  type FeatureHost,
  oncePer,
  wallClockMs,
} from '../core/index.ts'
import { getEdges } from '../core/internals.ts'
import type { DocumentAccess } from './access-types.ts'
import { CatalogueNotes } from './catalogue-notes.ts'
import { openDiscardChannel } from './divergence.ts'
import { Erasures } from './erasures.ts'
import { canOpenOffline, waitForAdmission } from './first-admission.ts'
import { forwardPeerEvents } from './peer-events.ts'
import { PeerLinks } from './peer-links.ts'
import { Replica } from './replica.ts'
import type { ReplicaOptions } from './replica-options.ts'
import { createReplicaPorts } from './replica-ports.ts'
import { FOLDERS } from './storage-keys.ts'
import { listDeletions } from './stored-documents.ts'
import type { SocketListener } from './sync-types.ts'
import { SyncedDocument } from './synced-document.ts'
import { UnsavedEdits } from './unsaved-edits.ts'

/** What we keep about each open document. */
interface Entry {
  readonly id: string
  readonly replica: Replica
  /** Set by `syncWithPeers`, unless this client does not have the document's key. */
  links?: PeerLinks | undefined
}

export class OpenDocuments {
  readonly host: FeatureHost
  /** Collects changes to the user's list of documents. */
  readonly notes: CatalogueNotes
  readonly erasures: Erasures
  readonly unsavedEdits = new UnsavedEdits()
  readonly #entries = new Map<SyncedDocument, Entry>()
  /** The peers that the client is linked to. `forwardPeerEvents` keeps the set up to date. */
  readonly #linkedPeers: ReadonlySet<Endpoint>
  #onClosedWithUnsentEdits: (() => void) | undefined

  static readonly of = oncePer((host: FeatureHost): OpenDocuments => new OpenDocuments(host))

  private constructor(host: FeatureHost) {
    this.host = host
    this.notes = new CatalogueNotes(host)
    this.erasures = new Erasures(host, this.notes)
    this.#linkedPeers = forwardPeerEvents(host, () => this.#entries.values())
    host.onClose(() => this.#closeAll())
    host.waypost.on('access', () => this.#retryRefusedWork())

    // Flush when the page is hidden, because it may never run again.
    const page = globalThis.document
    const flush = () => {
      if (page.hidden) {
        void this.sendNow()
      }
    }
    page?.addEventListener('visibilitychange', flush, { signal: host.signal })
  }

  /**
   * A document's log lives on one edge, so documents always use the first edge, even when rooms
   * fail over.
   */
  get edge(): EdgeAccess {
    return getEdges(this.host).configured[0] as EdgeAccess
  }

  // ---- opening ----------------------------------------------------------------------------------

  /**
   * Loads a replica from storage without connecting it. `intercept` can wrap the listener of its
   * socket. The user's list uses that to hear of documents that others have shared.
   */
  load(
    access: DocumentAccess,
    options: ReplicaOptions,
    intercept = (listener: SocketListener) => listener,
  ): Promise<Replica> {
    return Replica.open(createReplicaPorts(this, access, intercept), access, options)
  }

  /**
   * Starts a replica for background work, and waits for the edge if this device does not know yet
   * that we are a member. If it rejects, it has closed the replica.
   */
  async connect(
    access: DocumentAccess,
    replica: Replica,
    limits?: CallOptions,
  ): Promise<SyncedDocument> {
    const document = await this.start(access, replica)

    try {
      this.host.signal.throwIfAborted()
      limits?.signal?.throwIfAborted()

      if (!canOpenOffline(replica.membership)) {
        await waitForAdmission(document, access, limits)
      }
    } catch (error) {
      await document.close()
      throw error
    }

    return document
  }

  /** Connects a replica to the edge. If it rejects, it has closed the replica. */
  async start(
    access: DocumentAccess,
    replica: Replica,
    onClosed?: () => void,
  ): Promise<SyncedDocument> {
    const entry: Entry = { id: toBase64url(access.id), replica }
    const discardChannel = this.#openDiscardChannel(entry.id)
    discardChannel?.addEventListener('message', () => void replica.discard())

    const document = new SyncedDocument(this.host, replica, () => {
      entry.links?.close()
      discardChannel?.close()
      this.#handleClosed(document)
      onClosed?.()
    })

    this.#entries.set(document, entry)

    if (!this.host.self.isPersistent && replica.hasUnsentEdits) {
      // A temporary identity's storage lives in memory, so edits that were unsent when the document
      // last closed counted as lost. We have just loaded them again, so they can still be sent.
      this.unsavedEdits.forget(document.id)
    }

    this.#followChanges(access, document, entry)

    try {
      if (this.host.self.isPersistent && !replica.storedCopy.isServerCopy) {
        await document.files.start()
      }

      replica.storedCopy.saveRole(document.role)
      replica.logSync.connect()
    } catch (error) {
      await document.close()
      throw error
    }

    return document
  }

  /** Starts syncing an open document with other tabs and with peers. */
  async syncWithPeers(document: SyncedDocument): Promise<void> {
    const entry = this.#entries.get(document)
    if (entry === undefined) {
      return
    }

    entry.links = await PeerLinks.open(this.host, entry.replica)

    const hasClosedMeanwhile = !this.#entries.has(document)
    if (hasClosedMeanwhile) {
      return entry.links?.close()
    }

    const isConnected = true
    for (const endpoint of this.#linkedPeers) {
      entry.links?.updatePeer(endpoint, isConnected)
    }

    entry.links?.joinRoomIfShared()
  }

  /** The user has gained access, so edits and files that were refused need not wait any longer. */
  #retryRefusedWork(): void {
    for (const [document, { replica }] of this.#entries) {
      replica.logSync.reconnectIfReadOnly()
      document.files.retryRefused()
    }
  }

  /** Records on this device what the replica learns from the edge, and reports its status. */
  #followChanges(access: DocumentAccess, document: SyncedDocument, entry: Entry): void {
    const { storedCopy } = entry.replica
    let hasHandledLossOfAccess = false
    let wasSynced = false

    entry.replica.setChangeListener(() => {
      // The background sync chooses documents by the date on which they last synced.
      if (document.synced && !wasSynced) {
        storedCopy.markSynced(wallClockMs())
      }

      wasSynced = document.synced
      storedCopy.saveRole(document.role)

      if (!hasHandledLossOfAccess) {
        hasHandledLossOfAccess = this.#tryToHandleLossOfAccess(access, document, entry.replica)
      }

      entry.links?.joinRoomIfShared()
      document.reportChanges()
    })
  }

  /**
   * Reacts if the document has been deleted, or if we have been removed from it. Returns false if
   * neither has happened, or if the copy of a deleted document cannot be erased yet.
   */
  #tryToHandleLossOfAccess(
    access: DocumentAccess,
    document: SyncedDocument,
    { storedCopy, logSync }: Replica,
  ): boolean {
    if (logSync.problem === 'deleted') {
      // A copy may be kept for the sake of its unsent edits, unless the application has deleted the
      // document itself or has discarded those edits. Discarding them freezes the copy.
      const isRequested = document.isDeleting || storedCopy.isFrozen
      const hasFiles = !document.files.isEmpty
      return this.erasures.tryToStart(access, storedCopy, { isRequested, hasFiles })
    }

    if (logSync.problem === 'removed') {
      this.notes.addRemoval(access)
      return true
    }

    return false
  }

  // ---- the open documents -----------------------------------------------------------------------

  /**
   * A document that has stopped syncing by itself keeps saving its Y.Doc's edits until it is
   * closed. If the application passes that Y.Doc to `openDocument()` again, this closes the old
   * document.
   */
  async releaseDoc(doc: unknown): Promise<void> {
    for (const document of this.#entries.keys()) {
      if (document.doc === doc && document.hasStoppedSyncing) {
        await document.close()
      }
    }
  }

  /** Appends the pending edits of all open documents without the usual delay. */
  sendNow(): Promise<unknown> {
    return Promise.all(
      [...this.#entries.values()].map(({ replica }) => replica.logSync.sendDue({ isUrgent: true })),
    )
  }

  isOpen(id: string): boolean {
    return [...this.#entries.values()].some((entry) => entry.id === id)
  }

  /** True if an open document is responsible for the pending update with this storage key. */
  isSending(key: string): boolean {
    return [...this.#entries.values()].some(({ replica }) => replica.storedCopy.pending.has(key))
  }

  /** True if this document is open, and knows that it has files to upload. */
  isUploadingFiles(id: string): boolean {
    return [...this.#entries.keys()].some((open) => open.id === id && !open.files.isEmpty)
  }

  // ---- closing ----------------------------------------------------------------------------------

  /** Sets the one listener that is called when a document leaves edits on the device to be sent. */
  setUnsentEditsListener(listener: () => void): void {
    this.#onClosedWithUnsentEdits = listener
  }

  async #closeAll(): Promise<void> {
    await Promise.all([...this.#entries.keys()].map((document) => document.close()))
    await this.erasures.finished()

    this.unsavedEdits.reportAtClientClose(this.host.error)
  }

  #handleClosed(document: SyncedDocument): void {
    this.#entries.delete(document)

    const { lossError } = document
    if (lossError !== undefined) {
      this.unsavedEdits.record(document.id, lossError)
      return
    }

    // If the background sync has opened the document, it schedules its own retry.
    const hasEditsForEdge = document.saved !== 'edge'
    if (document.wasOpenedByApplication && hasEditsForEdge) {
      this.#onClosedWithUnsentEdits?.()
    }
  }

  // ---- discarding -------------------------------------------------------------------------------

  /** Drops a document's unsent edits and files, in all tabs. */
  async discardUnsent(document: SyncedDocument): Promise<void> {
    const entry = this.#entries.get(document)
    if (entry === undefined) {
      throw new WaypostError('closed', 'the document is closed')
    }

    await entry.replica.discard(async () => {
      await this.host.storage.commit(
        await listDeletions(this.host.storage, entry.id, [FOLDERS.pending]),
      )
      await document.files.discard()

      const discardChannel = this.#openDiscardChannel(entry.id)
      discardChannel?.postMessage('')
      discardChannel?.close()
    })
  }

  /** On this channel, a tab tells the others that it has discarded the unsent edits. */
  #openDiscardChannel(id: string): BroadcastChannel | undefined {
    const { self } = this.host
    return self.isPersistent ? openDiscardChannel(self.network, self.id, id) : undefined
  }
}
