// A *replica* connects a Y.Doc to this device's storage (`device`), to the edge (`log`), and to
// other tabs and peers (`peers`). The document's *log* is the sequence of encrypted edits that the
// edge stores. open-documents.ts creates replicas, and supplies all platform APIs as `ports`, so
// this class also runs in the simulator.
//
// A local edit takes two paths. It goes to the other connected clients at once as a live frame
// (live-frames.ts), which is not stored. It also becomes a pending update, which log-sync.ts
// appends to the log a little later.
//
// A writer also records other clients' live edits as pending, because its own edits may depend on
// them and their author might fail to append them (protocol/documents/append-schedule.ts).
//
// A Y.Doc has *diverged* if it has edits that must never be saved, such as a reader's. It is
// *damaged* if a malicious update has broken it.

import * as Y from 'yjs'
import { WireError } from '../../protocol/core/base/bytes.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { SerialQueue } from '../../protocol/core/base/promises.ts'
import { unlessThrown } from '../../protocol/core/base/unless-thrown.ts'
import type { Suite } from '../../protocol/core/crypto/suite.ts'
import { AppendSchedule } from '../../protocol/documents/append-schedule.ts'
import { CATALOGUE_SALT } from '../../protocol/documents/crypto/signatures.ts'
import { DOCUMENT_RETRY_MS, LIVE_BYTES_MAX } from '../../protocol/documents/limits.ts'
import { IN_NEXT_ENTRY, NOT_SHARED } from '../../protocol/documents/waiting-edit.ts'
import { type Alarm, oncePerMicrotask, type Storage } from '../core/index.ts'
import type { DocumentAccess } from './access-types.ts'
import { Coverage } from './coverage.ts'
import { DeviceLog, TAB_ID_BYTES } from './device-log.ts'
import { diverged } from './divergence.ts'
import type { EarlyDocument } from './early-document.ts'
import { LiveFrames } from './live-frames.ts'
import { LogSync } from './log-sync.ts'
import { Membership } from './membership.ts'
import { OTHER_TABS, PeerSync, type SyncPeer, type UpdateSource } from './peer-sync.ts'
import { DocumentPresence } from './presence.ts'
import { type OwnState, type PresencePorts, PresenceSync } from './presence-sync.ts'
import { problemError } from './problems.ts'
import type { SyncPorts } from './sync-types.ts'
import { applyUpdates, isFormatCleanup } from './updates.ts'

export interface ReplicaPorts extends SyncPorts, Pick<PresencePorts, 'isHidden'> {
  readonly suite: Suite
  readonly storage: Storage
  random(): number
  freeStorage(): Promise<boolean>
  dropped(reason: string): void
}

export interface ReplicaOptions {
  readonly doc: Y.Doc
  readonly schema: number
  /** Set if the page has opened `doc` from storage already. The replica takes it over. */
  readonly early?: EarlyDocument | undefined
  /**
   * Verifies the log without decrypting it, which is enough to change the roster. Only for the
   * application's server.
   */
  readonly isRosterOnly?: boolean
  /**
   * Returns the initial content. Called only if this device has no stored content for the document.
   */
  initial?(): Promise<Uint8Array>
}

export class Replica {
  /** The document's id as text. */
  readonly id: string
  readonly doc: Y.Doc
  readonly device: DeviceLog
  readonly membership: Membership
  readonly log: LogSync
  readonly presence: DocumentPresence
  readonly presenceSync: PresenceSync
  readonly peers: PeerSync
  /**
   * True once a Yjs transaction has failed to finish. Such a Y.Doc stops reporting edits, so they
   * cannot be saved, and its content is no longer sent to peers.
   */
  isDamaged = false
  onChange = () => {}
  readonly #ports: ReplicaPorts
  readonly #appends: AppendSchedule
  readonly #live: LiveFrames
  /** Live frames have their own queues, so that they never wait behind a request to the log. */
  readonly #queues = { in: new SerialQueue(), out: new SerialQueue(), peers: new SerialQueue() }
  /** Where the updates being applied came from. Undefined outside of `#apply`. */
  #applyingFrom: UpdateSource | undefined
  #commitAlarm: Alarm | undefined
  #isClosing = false
  #isClosed = false
  #isDiscarded = false

  /**
   * Opens the replica with the content stored on this device. Call `log.connect()` to start
   * syncing.
   */
  static async open(
    ports: ReplicaPorts,
    access: DocumentAccess,
    options: ReplicaOptions,
  ): Promise<Replica> {
    const { doc, early } = options
    if (early === undefined && diverged.has(doc)) {
      throw problemError('discarded')
    }

    if (early !== undefined) {
      await early.moveTo(ports)
    }

    const device = early?.device ?? newDeviceLog(ports, access, options)
    const [{ roster, updates }, confirmed] = await Promise.all([
      early === undefined ? device.load() : { roster: early.roster, updates: [] },
      device.loadConfirmedHash(),
    ])
    const membership = new Membership(ports.suite, access, device)
    await membership.load(roster, access.creation, confirmed)

    if (early?.state === 'ended') {
      throw early.error
    }

    const isEmpty = early === undefined && updates.length === 0
    if (isEmpty && options.initial && !membership.isReader) {
      Y.applyUpdate(doc, await options.initial())
    }

    return new Replica(toBase64url(access.id), ports, membership, device, options, updates)
  }

  private constructor(
    id: string,
    ports: ReplicaPorts,
    membership: Membership,
    device: DeviceLog,
    { doc, schema, early }: ReplicaOptions,
    updates: Uint8Array[],
  ) {
    const { time } = ports
    this.id = id
    this.doc = doc
    this.device = device
    this.membership = membership
    this.#ports = ports
    this.#appends = new AppendSchedule(device.pending, ports.random())

    this.presence = early?.presence ?? new DocumentPresence()
    this.presenceSync = new PresenceSync(this.presence, ports, (own) => this.#sendPresence(own))
    this.log = new LogSync({
      ...ports,
      schema,
      membership,
      device,
      appends: this.#appends,
      difference: () => this.#findUnloggedContent(),
      apply: (logged) => this.#applyLogged(logged),
      live: (frame) => this.#enqueue('in', () => this.#live.receive(frame)),
      lost: () => this.#enqueue('in', async () => this.#live.edgeLost()),
      conflictChanged: (hasConflict) => this.peers.setSuspended(hasConflict),
      changed: () => this.onChange(),
    })

    this.peers = new PeerSync({
      doc,
      membership,
      presence: this.presenceSync,
      mayShare: () => !this.hasDiverged && (this.log.maySend || device.pending.size === 0),
      dateMs: ports.dateMs,
      addRoster: (entries, isAllowed) => this.log.addRoster(entries, isAllowed),
      apply: (update, from) => this.#applyUnlogged(update, from),
    })

    this.#live = this.#createLiveFrames()

    device.onCommit = () => this.#committed()
    device.onOmission = (bytes) => this.#appends.contentOmitted(bytes, time.nowMs())

    membership.onChange = () => {
      this.peers.hideFormerMembers()
      this.presenceSync.announce() // The others drop a state that is encrypted with an old key.
    }

    if (early !== undefined) {
      early.handOver()
      void device.commit() // Starts the retries if the last commit has failed.
    } else if (doc.store.clients.size > 0) {
      this.#addOwnContent(Y.encodeStateAsUpdate(doc))
    }

    doc.on('afterTransaction', this.#detectReaderEdit)
    doc.on('beforeTransaction', this.#detectDamageSoon)
    this.#applyStored(updates)
  }

  #createLiveFrames(): LiveFrames {
    const { membership, device, log, presenceSync, peers } = this
    return new LiveFrames({
      ...this.#ports,
      membership,
      device,
      log,
      presenceSync,
      peers,
      appends: this.#appends,
      enqueueOutgoing: (task) => this.#enqueue('out', task),
      applyEdit: (update) => this.#applyUnlogged(update, 'live'),
      isClosing: () => this.#isClosing,
      changed: () => this.onChange(),
    })
  }

  // ---- state ------------------------------------------------------------------------------------

  /** The room whose document this is. */
  get room(): string | undefined {
    return this.membership.room?.name
  }

  /** The number of other clients that are connected to this document at the edge. */
  get others(): number {
    return this.#appends.others
  }

  /** True if the edge lacks edits that were made on this device. */
  get hasUnsentEdits(): boolean {
    return [...this.device.pending.values()].some(({ isOwn }) => isOwn)
  }

  /** True if the Y.Doc has edits that can never be saved, because it is damaged or a reader's. */
  get hasUnsavableEdits(): boolean {
    const unfinished = this.isDamaged ? this.doc._transactionCleanups : []
    return this.hasDiverged || unfinished.some(({ local }) => local)
  }

  get hasDiverged(): boolean {
    return diverged.has(this.doc)
  }

  /**
   * True if the application needs a new Y.Doc. A reader can go on using a diverged one until it
   * becomes a writer.
   */
  get isDiscarded(): boolean {
    const isDivergedWriter = this.hasDiverged && this.membership.isWriter && !this.log.isClosed
    return this.#isDiscarded || isDivergedWriter
  }

  // ---- what the document asks for ---------------------------------------------------------------

  /**
   * Gives up the unsent edits. `deleteStored` removes them from storage. The application is told
   * only after that, because it may reopen the document at once, and would load them again.
   */
  async discard(deleteStored?: () => Promise<void>): Promise<void> {
    diverged.add(this.doc)
    this.log.close()

    try {
      await this.device.freeze()
      await deleteStored?.()
    } finally {
      this.#isDiscarded = true
      this.onChange()
    }
  }

  receiveFromPeer(peer: SyncPeer, message: Uint8Array): void {
    this.#enqueue('peers', async () => {
      if (this.membership.keys === undefined) {
        await this.log.idle
      }

      if (!this.isDamaged) {
        await this.peers.receive(peer, message)
      }
    })
  }

  /**
   * Tells linked peers that this client is leaving, and waits until the device has stored
   * everything.
   */
  async close(): Promise<void> {
    this.#isClosing = true
    this.doc.off('update', this.#onDocUpdate)
    this.doc.off('afterTransaction', this.#detectReaderEdit)
    this.doc.off('beforeTransaction', this.#detectDamageSoon)
    this.presenceSync.close()
    await this.#queues.out.settled()

    this.#isClosed = true
    this.log.close()
    this.#live.close()
    this.#commitAlarm?.cancel()
    await this.device.commit()
  }

  /** Nothing tells us when a full disk has space again, so a failed commit is repeated. */
  #committed(): void {
    const { time } = this.#ports
    this.#commitAlarm?.cancel()

    if (this.device.hasFailed && !this.#isClosed) {
      const retryAtMs = time.nowMs() + DOCUMENT_RETRY_MS
      this.#commitAlarm = time.setAlarm(retryAtMs, () => void this.device.commit())
    }

    this.onChange()
  }

  // ---- local and remote updates -----------------------------------------------------------------

  /**
   * Applies the stored updates, and starts listening for edits.
   *
   * If an `update` listener is attached, Yjs encodes everything that was applied for it, which here
   * is the whole document. So we attach ours afterwards. But an observer may react to the stored
   * content with an edit of its own, which we must not miss, so `listenIfLocal` then attaches it
   * early.
   */
  #applyStored(updates: readonly Uint8Array[]): void {
    const { doc } = this
    const listenIfLocal = ({ origin }: Y.Transaction) => {
      if (origin !== this) {
        doc.on('update', this.#onDocUpdate)
      }
    }

    doc.on('beforeObserverCalls', listenIfLocal)
    this.#apply(updates, 'log')
    doc.off('beforeObserverCalls', listenIfLocal)
    doc.on('update', this.#onDocUpdate) // Yjs ignores a listener that it already has.
  }

  /**
   * Applies updates from the edge's log. If the Y.Doc is still empty, they may be the whole
   * document, so we detach our listener as `#applyStored` explains. That is not possible while
   * peers are active, because the listener forwards the updates to them.
   */
  #applyLogged(updates: readonly Uint8Array[]): void {
    if (this.doc.store.clients.size > 0 || this.peers.isActive || this.#isClosing) {
      this.#apply(updates, 'log')
      return
    }

    this.doc.off('update', this.#onDocUpdate)
    this.#applyStored(updates)
  }

  /** Returns what the Y.Doc has beyond the log, as one update. */
  #findUnloggedContent(): Uint8Array | undefined {
    if (this.isDamaged || this.hasDiverged) {
      return undefined
    }

    return unlessThrown(() => Y.encodeStateAsUpdate(this.doc, this.device.coverage.stateVector))
  }

  /** Takes over the content that the application's own Y.Doc had before we opened it. */
  #addOwnContent(update: Uint8Array): void {
    // A reader cannot save that content, so it diverges unless the log already has all of it.
    if (!this.membership.isReader) {
      this.device.addPending(update, IN_NEXT_ENTRY)
    } else if (!this.device.coverage.contains(new Coverage().add(Coverage.of(update)))) {
      diverged.add(this.doc)
    }
  }

  /**
   * Marks the Y.Doc as diverged if a reader edits it. Yjs calls this before it reports the
   * transaction's update.
   */
  readonly #detectReaderEdit = (transaction: Y.Transaction): void => {
    if (transaction.origin === this || !this.membership.isReader) {
      return
    }

    // Yjs tidies up formatting by itself after a remote edit, and such a transaction is no edit.
    const isAutomatic = this.#applyingFrom !== undefined || transaction.deleteSet.clients.size === 0
    if (isFormatCleanup(transaction) && isAutomatic) {
      return
    }

    diverged.add(this.doc)
    this.onChange()
  }

  /**
   * Called for every change of the Y.Doc. A local edit is sent live and becomes pending. Any update
   * is forwarded to the linked peers.
   */
  readonly #onDocUpdate = (update: Uint8Array, origin: unknown): void => {
    if (this.hasDiverged) {
      return
    }

    const isLocal = origin !== this

    // Yjs cleans up formatting after remote edits. Such a cleanup is not a user's edit, so we
    // ignore it if this client is not allowed to write.
    if (isLocal && this.#applyingFrom !== undefined && !this.membership.isWriter) {
      return
    }

    const from = isLocal ? undefined : this.#applyingFrom
    if (isLocal && this.others > 0) {
      this.#live.sendEdit(update)
    }

    if (this.peers.isActive && (!isLocal || this.log.maySend)) {
      this.#enqueue('out', () => this.peers.forwardUpdate(update, from))
    }

    if (isLocal) {
      this.#addPending(update, IN_NEXT_ENTRY)
    }
  }

  readonly #detectDamageSoon = oncePerMicrotask(() => this.#detectDamage())

  /**
   * Yjs empties `_transactionCleanups` at the end of each transaction. This runs between
   * transactions, so a leftover means that one has thrown midway, and that the Y.Doc is damaged.
   */
  #detectDamage(): void {
    if (this.isDamaged || this.doc._transactionCleanups.length === 0) {
      return
    }

    this.isDamaged = true
    this.onChange()
  }

  #addPending(update: Uint8Array, dueAtMs: number): void {
    const isShared = this.others > 0 && update.length <= LIVE_BYTES_MAX
    this.device.addPending(update, dueAtMs, isShared ? this.#ports.time.nowMs() : NOT_SHARED)
    this.log.schedule()
    this.onChange()
  }

  #apply(updates: readonly Uint8Array[], origin: UpdateSource): void {
    if (this.#isClosed || this.device.isOpaque || updates.length === 0) {
      return
    }

    this.#applyingFrom = origin

    try {
      applyUpdates(this.doc, updates, this)
    } catch (error) {
      this.#ports.failed(error)
    }

    this.#applyingFrom = undefined
    this.#detectDamage()

    if (this.isDamaged) {
      this.device.dropHarmful()
    }
  }

  /**
   * Applies a live edit or an update from a peer, which may not be in the log yet. A writer also
   * records it as pending, but only if it changes the document or depends on updates that have not
   * arrived yet. Yjs repeats all earlier deletions in a peer's reply, so many bring nothing new.
   */
  #applyUnlogged(update: Uint8Array, origin: 'live' | SyncPeer): void {
    const { doc } = this
    if (this.isDamaged) {
      return
    }

    if (Coverage.of(update) === undefined) {
      return this.#ports.dropped('malformed')
    }

    const nowMs = this.#ports.time.nowMs()

    // If the author fails to append this edit, we append it instead. A daily allowance limits how
    // much others can make us append, and edits beyond it are dropped. Edits from our own tabs are
    // exempt. So are those from peers while we are cut off from the edge, because they have no
    // other way to reach us.
    const isFromOtherMember = origin !== 'live' && origin.name !== OTHER_TABS
    const isLimited = origin === 'live' || (isFromOtherMember && this.log.isSynced)
    if (!isLimited && !this.log.isSynced) {
      this.#appends.adopt(nowMs)
    }

    if (isLimited && !this.#appends.canAfford(update, nowMs)) {
      return this.#ports.dropped('over-window')
    }

    let isNew = false
    const markAsNew = () => {
      isNew = true
    }

    doc.on('update', markAsNew)
    this.#apply([update], origin)
    doc.off('update', markAsNew)

    const hasMissingDependencies = doc.store.pendingStructs !== null || doc.store.pendingDs !== null
    if (this.membership.isWriter && !this.isDamaged && (isNew || hasMissingDependencies)) {
      this.#addPending(update, this.#appends.adoptAtMs(nowMs))
    }
  }

  // ---- sending and receiving --------------------------------------------------------------------

  #sendPresence(own: OwnState): void {
    this.#live.sendPresence(own)

    if (this.peers.isActive) {
      this.#enqueue('out', () => this.peers.forwardPresence(own))
    }
  }

  #enqueue(queue: 'in' | 'out' | 'peers', task: () => Promise<void>): void {
    if (this.#isClosed) {
      return
    }

    this.#queues[queue].run(task).catch((error) => {
      if (error instanceof WireError) {
        this.#ports.dropped('malformed')
      } else {
        this.#ports.failed(error)
      }
    })
  }
}

function newDeviceLog(ports: ReplicaPorts, access: DocumentAccess, options: ReplicaOptions) {
  // The '~' tells `signOut()` that pending updates of the catalogue are not the user's work.
  const mark = access.creation?.salt === CATALOGUE_SALT ? '~' : ''
  return new DeviceLog({
    ...ports,
    name: toBase64url(access.id),
    tab: mark + toBase64url(ports.suite.random(TAB_ID_BYTES)),
    // The application's server keeps an *opaque* log, whose content it neither applies nor stores.
    // A valid update can take minutes to apply, which would block the thread that all rooms share.
    // The server is also never offline, and a stored copy would not count against any storage
    // budget.
    isOpaque: access.isServer ?? false,
    isRosterOnly: options.isRosterOnly ?? false,
  })
}
