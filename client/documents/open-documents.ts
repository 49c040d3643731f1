// Tracks a client's open documents, and connects each replica to the client's storage, sockets and
// links. There is one `OpenDocuments` for each client. A document is opened in up to three steps:
// `load` reads it from storage, `connect` starts syncing it with the edge, and `syncWithPeers` with
// other tabs and peers. The background sync skips the last step.
//
// A *replica* connects a Y.Doc to this device's storage, to the edge and to peers. The *roster* is
// a document's signed list of members. The *catalogue* is the private document that lists all of
// the user's other documents.

import { DOCUMENT_SCOPE } from '../../protocol/core/access/access.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { CATALOGUE_SALT } from '../../protocol/documents/crypto/signatures.ts'
import {
  type CallOptions,
  type Contact,
  type EdgeAccess,
  type Endpoint,
  type FeatureHost,
  oncePer,
  wallClockMs,
} from '../core/index.ts'
import {
  type Changes,
  extendCore,
  getEdges,
  getExtensions,
  getRooms,
  REAL_TIME,
} from '../core/internals.ts'
import type { DocumentAccess } from './access-types.ts'
import { CatalogueNotes } from './catalogue-notes.ts'
import { openDiscardChannel } from './divergence.ts'
import { canOpenOffline, waitForAdmission } from './first-admission.ts'
import { openLogSocket } from './log-socket.ts'
import { PeerLinks } from './peer-links.ts'
import { isVoluntarySignOut, reportUncaught } from './problems.ts'
import { Replica } from './replica.ts'
import type { ReplicaOptions } from './replica-options.ts'
import { FOLDERS } from './storage-keys.ts'
import { deleteUnusedLogs, eraseStoredCopy, listDeletions } from './stored-documents.ts'
import type { SocketListener } from './sync-types.ts'
import { SyncedDocument } from './synced-document.ts'

interface OpenDocument {
  readonly id: string
  readonly replica: Replica
  /** Set once the document syncs with other tabs and peers. */
  links?: PeerLinks | undefined
}

export class OpenDocuments {
  readonly host: FeatureHost
  readonly notes: CatalogueNotes
  readonly #documents = new Map<SyncedDocument, OpenDocument>()
  readonly #linkedPeers = new Set<Endpoint>()
  /**
   * The error of each document that was closed with unsaved edits, by id. An entry stays until the
   * handle's or the client's `close()` has reported it.
   */
  readonly #unreportedLosses = new Map<string, WaypostError>()
  #erasures: Promise<unknown> = Promise.resolve()
  #onClosedWithUnsentEdits: (() => void) | undefined

  static readonly of = oncePer((host: FeatureHost): OpenDocuments => new OpenDocuments(host))

  private constructor(host: FeatureHost) {
    this.host = host
    this.notes = new CatalogueNotes(host)
    this.#followPeers()
    host.onClose(() => this.#closeAll())

    // Flush when the page is hidden, because it may never run again.
    const flush = () => {
      if (document.hidden) {
        void this.sendNow()
      }
    }
    globalThis.document?.addEventListener('visibilitychange', flush, { signal: host.signal })
  }

  /** Passes what happens on the client's links and in its rooms on to each open document. */
  #followPeers(): void {
    const { host } = this

    host.peers.onChange((endpoint, isConnected) => {
      if (isConnected) {
        this.#linkedPeers.add(endpoint)
      } else {
        this.#linkedPeers.delete(endpoint)
      }

      for (const { links } of this.#documents.values()) {
        links?.updatePeer(endpoint, isConnected)
      }
    })

    host.peers.onMessage((from, bytes) => {
      for (const { links } of this.#documents.values()) {
        links?.receive(from, bytes)
      }
    })

    getRooms(host).onMembersChange(() => {
      for (const { links } of this.#documents.values()) {
        links?.updateRoomMembers()
      }
    })

    extendCore(host, {
      onBlockChange: () => {
        for (const { replica } of this.#documents.values()) {
          replica.presenceSync.refilter()
        }
      },
    })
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
   * socket. The catalogue uses that to hear of documents that others have shared with the user.
   */
  load(
    access: DocumentAccess,
    options: ReplicaOptions,
    intercept = (listener: SocketListener) => listener,
  ): Promise<Replica> {
    const { suite, storage } = this.host
    const id = toBase64url(access.id)
    const room = access.room?.name

    // Every user may open their own catalogue, so its token needs no scope.
    const isCatalogue = access.creation?.salt === CATALOGUE_SALT
    const scope = room ?? (isCatalogue ? undefined : DOCUMENT_SCOPE + id)
    const query = room === undefined ? '' : `?${new URLSearchParams({ room })}`

    const ports = {
      suite,
      storage: { ...storage, commit: (changes: Changes) => this.notes.commitWithNotes(changes) },
      onDropped: this.host.report.dropped,
      time: REAL_TIME,
      dateMs: wallClockMs,
      random: Math.random,
      freeStorage: () =>
        deleteUnusedLogs(this.host.storage, (other) => other === id || this.isOpen(other)),
      connect: (listener: SocketListener) =>
        openLogSocket(this.edge, `v1/documents/${id}${query}`, scope, intercept(listener)),
      onError: reportUncaught,
      isHidden: (contact: Contact) => this.#isHidden(contact),
    }

    return Replica.open(ports, access, options)
  }

  /**
   * Connects a replica to the edge. Waits for the edge only if the stored roster does not list this
   * client as a member.
   */
  async connect(
    access: DocumentAccess,
    replica: Replica,
    limits?: CallOptions,
    onClosed?: () => void,
  ): Promise<SyncedDocument> {
    const opened: OpenDocument = { id: toBase64url(access.id), replica }
    const discardChannel = this.#openDiscardChannel(opened.id)
    discardChannel?.addEventListener('message', () => void replica.discard())

    const document = new SyncedDocument(this.host, access.id, replica, () => {
      opened.links?.close()
      discardChannel?.close()
      this.#handleClosed(document)
      onClosed?.()
    })

    this.#documents.set(document, opened)

    if (!this.host.self.isPersistent && replica.hasUnsentEdits) {
      // A temporary identity's storage lives in memory, so edits that were unsent when the document
      // last closed counted as lost. We have just loaded them again, so they can still be sent.
      this.#unreportedLosses.delete(document.id)
    }

    this.#followChanges(access, document, opened)

    try {
      this.host.signal.throwIfAborted()
      limits?.signal?.throwIfAborted()
      replica.storedCopy.saveRole(document.role)
      replica.logSync.connect()

      if (!canOpenOffline(replica.membership)) {
        await waitForAdmission(document, access, limits)
      }
    } catch (error) {
      await document.close()
      throw error
    }

    return document
  }

  /** Starts syncing an open document with other tabs and with peers. */
  async syncWithPeers(document: SyncedDocument): Promise<void> {
    const opened = this.#documents.get(document)
    if (opened === undefined) {
      return
    }

    opened.links = await PeerLinks.open(this.host, opened.replica)

    const hasClosedMeanwhile = !this.#documents.has(document)
    if (hasClosedMeanwhile) {
      return opened.links?.close()
    }

    for (const endpoint of this.#linkedPeers) {
      opened.links?.updatePeer(endpoint, true)
    }

    opened.links?.joinRoomIfShared()
  }

  /** Records on this device what the replica learns about its access, and reports its status. */
  #followChanges(access: DocumentAccess, document: SyncedDocument, opened: OpenDocument): void {
    const { replica } = opened
    const { storedCopy, logSync } = replica
    let hasHandledLossOfAccess = false
    let wasSynced = false

    replica.setChangeListener(() => {
      if (document.synced && !wasSynced) {
        storedCopy.saveCheckedDate(wallClockMs())
      }

      wasSynced = document.synced
      storedCopy.saveRole(document.role)

      const { problem } = logSync
      if (problem === 'deleted' && !hasHandledLossOfAccess) {
        // The application has asked for the erasure if it has called `delete()`, or has called
        // `discardUnsent()`, which freezes the stored copy.
        const isRequested = document.isDeleting || storedCopy.isFrozen
        hasHandledLossOfAccess = this.#eraseCopy(access, replica, { isRequested })
      }

      if (problem === 'removed' && !hasHandledLossOfAccess) {
        hasHandledLossOfAccess = true
        this.notes.add(access, { isRemoved: true, isDeleted: false })
      }

      opened.links?.joinRoomIfShared()
      document.reportChanges()
    })
  }

  /** True if we hide a peer's presence, because it is blocked or poses as another user. */
  #isHidden({ id, userId }: Contact): boolean {
    const isImpostor = userId !== undefined && getExtensions(this.host).isImpostor?.(userId, id)
    return isImpostor || this.host.peers.isBlocked(id as PeerId)
  }

  // ---- the open documents -----------------------------------------------------------------------

  /**
   * A document that has stopped syncing by itself keeps saving its Y.Doc's edits until it is
   * closed. If the application passes that Y.Doc to `openDocument()` again, this closes the old
   * document.
   */
  async releaseDoc(doc: unknown): Promise<void> {
    for (const document of this.#documents.keys()) {
      if (document.doc === doc && document.hasEnded) {
        await document.close()
      }
    }
  }

  /** Appends the pending edits of all open documents without the usual delay. */
  sendNow(): Promise<unknown> {
    return Promise.all(
      [...this.#documents.values()].map(({ replica }) =>
        replica.logSync.sendDue({ isUrgent: true }),
      ),
    )
  }

  isOpen(id: string): boolean {
    return [...this.#documents.values()].some((opened) => opened.id === id)
  }

  /** True if an open document is responsible for the pending update with this storage key. */
  isSending(key: string): boolean {
    return [...this.#documents.values()].some(({ replica }) => replica.storedCopy.pending.has(key))
  }

  // ---- closing ----------------------------------------------------------------------------------

  /** Sets the one listener that is called when a document leaves edits on the device to be sent. */
  setUnsentEditsListener(listener: () => void): void {
    this.#onClosedWithUnsentEdits = listener
  }

  /** Returns the error, only once, if the document was closed with unsaved edits. */
  takeLoss(id: string): WaypostError | undefined {
    const loss = this.#unreportedLosses.get(id)
    this.#unreportedLosses.delete(id)
    return loss
  }

  /** Closes all documents with the client, and reports the first one that has lost edits. */
  async #closeAll(): Promise<void> {
    await Promise.all([...this.#documents.keys()].map((document) => document.close()))
    await this.#erasures

    const [loss] = this.#unreportedLosses.values()
    const { cause } = this.host.signal.reason
    this.#unreportedLosses.clear()

    if (loss === undefined || isVoluntarySignOut(cause)) {
      return
    }

    // Without a `cause`, the application has called `close()`, which we can reject. Otherwise the
    // client has closed by itself, and the loss can only be reported as an uncaught error.
    if (cause === undefined) {
      throw loss
    }

    reportUncaught(loss)
  }

  #handleClosed(document: SyncedDocument): void {
    this.#documents.delete(document)

    const { lossError } = document
    if (lossError !== undefined) {
      this.#unreportedLosses.set(document.id, lossError)
    } else if (document.wasOpenedByApplication && document.saved !== 'edge') {
      this.#onClosedWithUnsentEdits?.()
    }
  }

  // ---- discarding and erasing -------------------------------------------------------------------

  /** Drops a document's unsent edits, in all tabs. */
  async discardUnsent(document: SyncedDocument): Promise<void> {
    const opened = this.#documents.get(document)
    if (opened === undefined) {
      throw new WaypostError('closed', 'the document is closed')
    }

    await opened.replica.discard(async () => {
      await this.host.storage.commit(
        await listDeletions(this.host.storage, opened.id, [FOLDERS.pending]),
      )
      const discardChannel = this.#openDiscardChannel(opened.id)
      discardChannel?.postMessage('')
      discardChannel?.close()
    })
  }

  /** On this channel, a tab tells the others that it has discarded the unsent edits. */
  #openDiscardChannel(id: string): BroadcastChannel | undefined {
    const { self } = this.host
    return self.isPersistent ? openDiscardChannel(self.network, self.id, id) : undefined
  }

  /** Resolves when we have finished erasing our copies of the documents deleted so far. */
  waitForErasures(): Promise<unknown> {
    return this.#erasures
  }

  /** Resolves to true if this device has seen the document's deletion, and has no copy left. */
  async hasErased(id: string): Promise<boolean> {
    const mark = await this.host.storage.get(FOLDERS.deleted + id)
    return mark !== undefined && !(await this.hasCopy(id))
  }

  /** Resolves to true if this device has stored the document's roster, or unsent edits of it. */
  async hasCopy(id: string): Promise<boolean> {
    const { storage } = this.host
    if (await storage.get(`${FOLDERS.roster}${id}/0`)) {
      return true
    }

    const pending = await storage.list(`${FOLDERS.pending}${id}/`)
    return pending.length > 0
  }

  /**
   * Erases this device's copy of a document whose deletion the replica has verified. After a
   * failure, the background sync tries again.
   *
   * Returns false, and erases nothing, if the copy consists only of unsent edits. That typically
   * happens when a new device opens a document by name, and does not know yet that it was deleted.
   * Such edits are new work, so we erase them only if the application asks (`isRequested`).
   */
  #eraseCopy(
    access: DocumentAccess,
    { id, storedCopy }: Replica,
    { isRequested }: { isRequested: boolean },
  ): boolean {
    const isLogEmpty = storedCopy.rows.length === 0
    const keepsUnsent = isLogEmpty && !isRequested
    if (keepsUnsent && storedCopy.pending.size > 0) {
      return false
    }

    // Another tab may have stored such edits, even if this replica has none.
    const folders: string[] = [FOLDERS.log, FOLDERS.roster]
    if (!keepsUnsent) {
      folders.push(FOLDERS.pending)
    }

    this.#erasures = Promise.all([this.#erasures, storedCopy.freeze()])
      .then(async () => {
        await eraseStoredCopy(this.host.storage, id, folders)
        this.notes.add(access, { isDeleted: true, deletedAtMs: wallClockMs() })
      })
      .catch(this.host.report.failure('erasing a deleted document'))

    return true
  }
}
