// Tracks a client's open documents, and connects each replica to the client's storage, sockets and
// links.

import { DOCUMENT_SCOPE } from '../../protocol/core/access/access.ts'
import { encodeCbor } from '../../protocol/core/base/cbor.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { DAY_MS } from '../../protocol/core/base/units.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import type { SocketEnd } from '../../protocol/core/reconnecting-socket/types.ts'
import { CATALOGUE_SALT } from '../../protocol/documents/crypto/signatures.ts'
import { parseDocumentFrame, READ_SUBPROTOCOL_PREFIX } from '../../protocol/documents/frames.ts'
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
import { FOLDERS, MARK } from './device-log.ts'
import { openDiscardChannel } from './divergence.ts'
import type { LogSocket, SocketListener } from './log-sync.ts'
import type { DocumentAccess } from './membership.ts'
import { PeerLinks } from './peer-links.ts'
import { ACCESS_PROBLEMS, reportUncaught } from './problems.ts'
import { Replica, type ReplicaOptions } from './replica.ts'
import { shortcutsTo } from './shortcuts.ts'
import { SyncedDocument } from './synced-document.ts'

const DOCUMENT_PING_MS = 10_000

/** If the socket ends for one of these reasons, the client tries again later. */
const TEMPORARY: readonly SocketEnd[] = ['room-full', 'superseded', 'pass-refused']

function openLogSocket(
  edge: EdgeAccess,
  path: string,
  scope: string | undefined,
  listener: SocketListener,
): LogSocket {
  const socket = edge.createSocket({
    path,
    scope,
    subprotocols: (_pass, forJoin) => [
      ...forJoin,
      READ_SUBPROTOCOL_PREFIX + toBase64url(listener.connecting()),
    ],
    received: (bytes) => {
      const frame = parseDocumentFrame(bytes)
      if (frame === undefined) {
        return
      }

      socket.accepted(DOCUMENT_PING_MS)
      listener.received(frame)
    },
    lost: () => listener.lost(),
    ended: (error, reason) =>
      listener.lost({
        error,
        isPermanent: !TEMPORARY.includes(reason),
        isBan: reason === 'blacklisted',
      }),
  })

  socket.start()
  return socket
}

interface OpenDocument {
  readonly name: string
  readonly replica: Replica
  links?: PeerLinks | undefined
}

export interface CatalogueNote {
  readonly name?: string
  /** The name in the invite URL. Unlike `name`, it never opens the document. */
  readonly invitedTo?: string
  /** Set for a password-protected document. */
  readonly seed?: Uint8Array
  /** Set for a room's document. */
  readonly room?: string
  readonly schema: number
  readonly bytes: number
  readonly openedAtMs: number
  /** True once a device has learned that the identity is no longer a member. */
  readonly isRemoved?: boolean
  /**
   * True once a device has reported a deletion. That is no proof, so it only unlists the document
   * on devices that have no copy.
   */
  readonly isDeleted?: boolean
  /** When a device first saw the deletion. */
  readonly deletedAtMs?: number
  readonly sharedBy?: string
  /** True for a share that was moved to a new identity, until the user opens it. */
  readonly isUnopened?: boolean
  /**
   * True if the application keeps the document out of its lists. It is still synced in the
   * background, and moved to a new identity.
   */
  readonly isUnlisted?: boolean
}

export class OpenDocuments {
  readonly host: FeatureHost
  /** The documents that were closed with unsaved edits, by id, until a `close()` has rejected. */
  readonly unreportedLosses = new Map<string, WaypostError>()
  onClosedWithUnsentEdits = () => {}
  /** Called when a note has been stored. */
  readonly noteListeners = new Set<() => void>()
  /** Resolves when the erasures that have begun so far are over. */
  erased: Promise<unknown> = Promise.resolve()
  readonly #open = new Map<SyncedDocument, OpenDocument>()
  readonly #connected = new Set<Endpoint>()
  /** The rows of notes that the device has not stored yet. */
  readonly #unstoredNotes = new Map<string, Uint8Array>()

  static readonly of = oncePer((host: FeatureHost): OpenDocuments => new OpenDocuments(host))

  private constructor(host: FeatureHost) {
    this.host = host
    host.peers.onChange((endpoint, isConnected) => {
      if (isConnected) {
        this.#connected.add(endpoint)
      } else {
        this.#connected.delete(endpoint)
      }

      for (const { links } of this.#open.values()) {
        links?.peerChanged(endpoint, isConnected)
      }
    })

    host.peers.onMessage((from, bytes) => {
      for (const { links } of this.#open.values()) {
        links?.receive(from, bytes)
      }
    })

    getRooms(host).onMembersChange(() => {
      for (const { links } of this.#open.values()) {
        links?.roomMembersChanged()
      }
    })

    extendCore(host, {
      blockedPeersChanged: () => {
        for (const { replica } of this.#open.values()) {
          replica.presenceSync.refilter()
        }
      },
    })

    host.onClose(() => this.#closeAll())

    // Flush when the page is hidden, because it may never run again.
    const flush = () => {
      if (document.hidden) {
        void this.sendNow()
      }
    }
    globalThis.document?.addEventListener('visibilitychange', flush, { signal: host.signal })
  }

  /**
   * A document's log lives on one edge, so documents always use the first edge, even when rooms
   * fail over.
   */
  get edge(): EdgeAccess {
    return getEdges(this.host).configured[0] as EdgeAccess
  }

  /** Frees a Y.Doc that the application passes in again after its document has closed by itself. */
  async releaseDoc(doc: unknown): Promise<void> {
    for (const document of this.#open.keys()) {
      if (document.doc === doc && document.hasEnded) {
        await document.close()
      }
    }
  }

  /** Appends the pending edits of all open documents without the usual delay. */
  sendNow(): Promise<unknown> {
    return Promise.all([...this.#open.values()].map(({ replica }) => replica.log.sendDue(true)))
  }

  isOpen(name: string): boolean {
    return [...this.#open.values()].some((opened) => opened.name === name)
  }

  /** True if an open document is responsible for the pending update with this storage key. */
  isSending(key: string): boolean {
    return [...this.#open.values()].some(({ replica }) => replica.device.pending.has(key))
  }

  /**
   * Stores a note that the document was opened, which is merged into the catalogue later. This
   * needs neither the network nor a lock.
   */
  note(
    { id }: Pick<DocumentAccess, 'id'>,
    { name, invitedTo, ...note }: Partial<CatalogueNote>,
  ): void {
    const idText = toBase64url(id)
    const rows = this.#unstoredNotes
    const key = `${FOLDERS.opened}${idText}/${Math.floor(Date.now() / DAY_MS)}`
    rows.set(key, encodeCbor([note], 'note'))

    // A name has its own row, or opening the document again by its plain URL would overwrite it.
    if (name) {
      rows.set(`${key}/name`, encodeCbor([{ name }], 'note'))
    }

    if (invitedTo) {
      rows.set(`${key}/invitedTo`, encodeCbor([{ invitedTo }], 'note'))
    }

    if (note.seed) {
      rows.set(FOLDERS.seed + idText, note.seed)
    }

    this.#commitWithNotes(new Map()).catch(this.host.report.failure('listing a document'))
  }

  /**
   * The background sync finds edits only in listed documents, so an edit is never stored without
   * the notes that came before it.
   */
  async #commitWithNotes(changes: Changes): Promise<void> {
    const notes = [...this.#unstoredNotes]
    await this.host.storage.commit(new Map([...notes, ...changes]))

    const stored = notes.filter(([key, note]) => this.#unstoredNotes.get(key) === note)
    for (const [key] of stored) {
      this.#unstoredNotes.delete(key)
    }

    if (stored.length > 0) {
      for (const listener of this.noteListeners) {
        listener()
      }
    }
  }

  async #closeAll(): Promise<void> {
    await Promise.all([...this.#open.keys()].map((document) => document.close()))
    await this.erased

    const [loss] = this.unreportedLosses.values()
    const { cause } = this.host.signal.reason
    this.unreportedLosses.clear()

    const hasUserSignedOut = cause?.code === 'signed-out' && cause.reason === undefined
    if (loss === undefined || hasUserSignedOut) {
      return
    }

    // If the client has closed by itself, there is no call to reject.
    if (cause === undefined) {
      throw loss
    }

    reportUncaught(loss)
  }

  #closed(document: SyncedDocument): void {
    this.#open.delete(document)

    const { lossError } = document
    if (lossError !== undefined) {
      this.unreportedLosses.set(document.id, lossError)
    } else if (document.hasHandles && document.saved !== 'edge') {
      this.onClosedWithUnsentEdits()
    }
  }

  /** Drops a document's unsent edits, in all tabs. */
  async discardUnsent(document: SyncedDocument): Promise<void> {
    const opened = this.#open.get(document)
    if (opened === undefined) {
      throw new WaypostError('closed', 'the document is closed')
    }

    await opened.replica.discard(async () => {
      await this.host.storage.commit(await this.#listDeletions(opened.name, [FOLDERS.pending]))
      const discards = this.#openDiscardChannel(opened.name)
      discards?.postMessage('')
      discards?.close()
    })
  }

  #openDiscardChannel(name: string): BroadcastChannel | undefined {
    const { self } = this.host
    const { isPersistent, network } = this.host.self
    return isPersistent ? openDiscardChannel(network, self.id, name) : undefined
  }

  async hasCopy(name: string): Promise<boolean> {
    const { storage } = this.host
    if (await storage.get(`${FOLDERS.roster}${name}/0`)) {
      return true
    }

    const pending = await storage.list(`${FOLDERS.pending}${name}/`)
    return pending.length > 0
  }

  /**
   * Erases this device's copy of a document whose deletion the replica has verified. After a
   * failure, the background sync tries again.
   *
   * Returns false, and erases nothing, if the copy consists only of unsent edits. They are not
   * changes to the deleted content, but new work, typically from a new device that has opened the
   * name. Only the application may give them up.
   */
  #erase(access: DocumentAccess, { id: name, device }: Replica, isRequested: boolean): boolean {
    const keepsUnsent = device.rows.length === 0 && !isRequested
    if (keepsUnsent && device.pending.size > 0) {
      return false
    }

    // Another tab may have stored such edits, even if this replica has none.
    const folders: string[] = [FOLDERS.log, FOLDERS.roster]
    if (!keepsUnsent) {
      folders.push(FOLDERS.pending)
    }

    this.erased = Promise.all([this.erased, device.freeze()])
      .then(async () => {
        const changes = await this.#listDeletions(name, folders)
        for (const folder of [FOLDERS.confirmed, FOLDERS.checked, FOLDERS.role]) {
          changes.set(folder + name, undefined)
        }

        for (const key of await shortcutsTo(this.host.storage, name)) {
          changes.set(key, undefined)
        }

        changes.set(FOLDERS.deleted + name, MARK)
        await this.host.storage.commit(changes)
        this.note(access, { isDeleted: true, deletedAtMs: wallClockMs() })
      })
      .catch(this.host.report.failure('erasing a deleted document'))

    return true
  }

  async #listDeletions(
    name: string,
    folders: string[],
  ): Promise<Map<string, Uint8Array | undefined>> {
    const rows = await Promise.all(
      folders.map((folder) => this.host.storage.list(`${folder}${name}/`)),
    )
    return new Map(rows.flat().map(([key]) => [key, undefined]))
  }

  /**
   * Loads a replica from storage without connecting it. `intercept` lets the catalogue take the
   * shares that arrive on its socket.
   */
  load(
    access: DocumentAccess,
    options: ReplicaOptions,
    intercept = (listener: SocketListener) => listener,
  ): Promise<Replica> {
    const { suite, storage } = this.host
    const { dropped } = this.host.report
    const name = toBase64url(access.id)
    const room = access.room?.name

    // Every user may open their own catalogue, so its token needs no scope.
    const isCatalogue = access.creation?.salt === CATALOGUE_SALT
    const scope = room ?? (isCatalogue ? undefined : DOCUMENT_SCOPE + name)
    const query = room === undefined ? '' : `?${new URLSearchParams({ room })}`

    const ports = {
      suite,
      storage: { ...storage, commit: (changes: Changes) => this.#commitWithNotes(changes) },
      dropped,
      time: REAL_TIME,
      dateMs: wallClockMs,
      random: Math.random,
      freeStorage: () => this.#freeStorage(name),
      connect: (listener: SocketListener) =>
        openLogSocket(this.edge, `v1/documents/${name}${query}`, scope, intercept(listener)),
      failed: reportUncaught,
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
    closed?: () => void,
  ): Promise<SyncedDocument> {
    const opened: OpenDocument = { name: toBase64url(access.id), replica }
    const discards = this.#openDiscardChannel(opened.name)
    discards?.addEventListener('message', () => void replica.discard())

    const document = new SyncedDocument(this.host, access.id, replica, () => {
      opened.links?.close()
      discards?.close()
      this.#closed(document)
      closed?.()
    })

    this.#open.set(document, opened)

    if (!this.host.self.isPersistent && replica.hasUnsentEdits) {
      // The client's memory has kept the edits, so they get another chance.
      this.unreportedLosses.delete(document.id)
    }

    this.#followChanges(access, document, opened)

    try {
      this.host.signal.throwIfAborted()
      limits?.signal?.throwIfAborted()
      replica.device.saveRole(document.role)
      replica.log.connect()

      // A device that has a copy of a room's document can open it with an outdated key too.
      const { group, roster, slot } = replica.membership
      const isNew = group === undefined ? slot === undefined : roster.version === 0
      if (isNew) {
        await waitForAdmission(document, access, limits)
      }
    } catch (error) {
      await document.close()
      throw error
    }

    return document
  }

  #isHidden({ id, userId }: Contact): boolean {
    const isImpostor = userId !== undefined && getExtensions(this.host).isImpostor?.(userId, id)
    return isImpostor || this.host.peers.isBlocked(id as PeerId)
  }

  /** Records on this device what the replica learns about its access, and reports its status. */
  #followChanges(access: DocumentAccess, document: SyncedDocument, opened: OpenDocument): void {
    const { replica } = opened
    const { device, log } = replica
    let isGone = false
    let wasSynced = false

    replica.onChange = () => {
      if (document.synced && !wasSynced) {
        device.saveCheckedDate(wallClockMs())
      }

      wasSynced = document.synced
      device.saveRole(document.role)

      const { problem } = log
      if (problem === 'deleted' && !isGone) {
        // The device log is frozen if the application has called `discardUnsent()`.
        const isRequested = document.isDeleting || device.isFrozen
        isGone = this.#erase(access, replica, isRequested)
      }

      if (problem === 'removed' && !isGone) {
        isGone = true
        this.note(access, { isRemoved: true, isDeleted: false })
      }

      opened.links?.joinRoomIfShared()
      document.report()
    }
  }

  /** Starts syncing an open document with other tabs and with peers. */
  async syncWithPeers(document: SyncedDocument): Promise<void> {
    const opened = this.#open.get(document)
    if (opened === undefined) {
      return
    }

    opened.links = await PeerLinks.open(this.host, opened.replica)

    if (!this.#open.has(document)) {
      return opened.links?.close()
    }

    for (const endpoint of this.#connected) {
      opened.links?.peerChanged(endpoint, true)
    }

    opened.links?.joinRoomIfShared()
  }

  /** Frees storage by deleting the logs of closed documents that have no unsent edits. */
  async #freeStorage(except: string): Promise<boolean> {
    const { storage } = this.host
    const listNames = async (folder: string) => {
      const rows = await storage.list(folder)
      return new Set(rows.map(([key]) => key.split('/')[1] ?? ''))
    }

    const unsent = await listNames(FOLDERS.pending)
    const names = await listNames(FOLDERS.roster)
    let hasDeleted = false

    for (const name of names) {
      if (name === except || unsent.has(name) || this.isOpen(name)) {
        continue
      }

      const rows = await this.#listDeletions(name, [FOLDERS.log])
      await storage.commit(rows)
      hasDeleted ||= rows.size > 0
    }

    return hasDeleted
  }
}

/** Waits for the edge to admit a client that is new to the document, and rejects if it does not. */
async function waitForAdmission(
  document: SyncedDocument,
  { invitation }: DocumentAccess,
  limits?: CallOptions,
): Promise<void> {
  const isRefused = () =>
    ACCESS_PROBLEMS.includes(document.problem) || document.problem === 'unverified'
  await document.until('openDocument', () => document.synced || isRefused(), limits)

  if (document.error && ['deleted', 'refused', 'quota'].includes(document.problem ?? '')) {
    throw document.error
  }

  if (document.role === undefined) {
    const problem = invitation
      ? 'this invitation is not valid. It may have been used or cancelled, or may have expired'
      : 'this user is not a member of the document'

    throw new WaypostError('not-allowed', problem, {
      hint: 'Ask an admin to add or invite the user. Open a password-protected document by its name and password.',
    })
  }
}
