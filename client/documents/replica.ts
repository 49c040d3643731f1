// Connects a Y.Doc to this device's storage (`device`), to the edge's log of encrypted edits
// (`log`), and to other tabs and peers (`peers`). open-documents.ts creates replicas, and supplies
// all platform APIs as `ports`, so this class also runs in the simulator.
//
// A local edit takes two paths. It goes to the other connected clients at once as a live frame
// (live-frames.ts), which is not stored. It also becomes a pending update, which log-sync.ts
// appends to the log a little later.
//
// A writer also records other clients' live edits as pending, because its own edits may depend on
// them. If their author fails to append them, the writer *adopts* them, and appends them itself.
//
// A Y.Doc has *diverged* if it has edits that must never be saved, such as a reader's. It is
// *damaged* if a malicious update has broken it. doc-binding.ts detects both.

import * as Y from 'yjs'
import { WireError } from '../../protocol/core/base/bytes.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { SerialQueue } from '../../protocol/core/base/promises.ts'
import { unlessThrown } from '../../protocol/core/base/unless-thrown.ts'
import { AppendSchedule } from '../../protocol/documents/append-schedule.ts'
import { CATALOGUE_SALT } from '../../protocol/documents/crypto/signatures.ts'
import { DOCUMENT_RETRY_MS, LIVE_BYTES_MAX } from '../../protocol/documents/limits.ts'
import { type Alarm, BOOKKEEPING_MARK } from '../core/index.ts'
import type { DocumentAccess } from './access-types.ts'
import { Coverage } from './coverage.ts'
import { DeviceLog, TAB_ID_BYTES } from './device-log.ts'
import { diverged } from './divergence.ts'
import { DocBinding } from './doc-binding.ts'
import { LiveFrames } from './live-frames.ts'
import { LogSync } from './log-sync.ts'
import { Membership } from './membership.ts'
import { OTHER_TABS, PeerSync, type SyncPeer, type UpdateSource } from './peer-sync.ts'
import { DocumentPresence } from './presence.ts'
import { type OutgoingState, PresenceSync } from './presence-sync.ts'
import { problemError } from './problems.ts'
import type { ReplicaOptions, ReplicaPorts } from './replica-options.ts'

/** What `Replica.open` has loaded from this device's storage. */
interface StoredDocument {
  readonly id: string
  readonly membership: Membership
  readonly device: DeviceLog
  /** The updates that the Y.Doc does not have yet. */
  readonly updates: Uint8Array[]
}

/** Yjs keeps one list of operations for each client that has edited the document. */
function hasContent(doc: Y.Doc): boolean {
  return doc.store.clients.size > 0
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
  readonly #ports: ReplicaPorts
  readonly #appends: AppendSchedule
  readonly #live: LiveFrames
  /** Live frames have their own queues, so that they never wait behind a request to the log. */
  readonly #queues = { in: new SerialQueue(), out: new SerialQueue(), peers: new SerialQueue() }
  readonly #binding: DocBinding
  #commitAlarm: Alarm | undefined
  /** While `closing`, the replica still sends what is in its outgoing queue. */
  #state: 'open' | 'closing' | 'closed' = 'open'
  #onChange = () => {}
  #isDiscarded = false

  /**
   * Opens the replica with the content stored on this device. Call `log.connect()` to start
   * syncing. `options.early` is set if the page has shown the stored content before the client
   * started. Its Y.Doc is then loaded already, and the replica takes it over.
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
      await early.switchToClientStorage(ports)
    }

    const device = early?.storedCopy ?? newDeviceLog(ports, access, options)
    const [{ roster, updates }, confirmedHash] = await Promise.all([
      early === undefined ? device.load() : { roster: early.roster, updates: [] },
      device.loadConfirmedHash(),
    ])
    const membership = new Membership(ports.suite, access, device)
    await membership.load(roster, access.creation, confirmedHash)

    if (early?.state === 'ended') {
      throw early.error
    }

    const isEmpty = early === undefined && updates.length === 0
    if (isEmpty && options.initial && !membership.isReader) {
      Y.applyUpdate(doc, await options.initial())
    }

    return new Replica(ports, options, { id: toBase64url(access.id), membership, device, updates })
  }

  private constructor(
    ports: ReplicaPorts,
    { doc, schema, early }: ReplicaOptions,
    { id, membership, device, updates }: StoredDocument,
  ) {
    this.id = id
    this.doc = doc
    this.device = device
    this.membership = membership
    this.#ports = ports
    this.#binding = this.#createBinding()
    this.#appends = new AppendSchedule(device.pending, ports.random())

    this.presence = early?.presence ?? new DocumentPresence()
    this.presenceSync = new PresenceSync(this.presence, ports, (state) => this.#sendPresence(state))
    this.log = new LogSync({
      ...ports,
      schema,
      membership,
      device,
      appends: this.#appends,
      findUnloggedContent: () => this.#findUnloggedContent(),
      apply: (logged) => this.#applyLogged(logged),
      onLiveFrame: (frame) => this.#enqueue('in', () => this.#live.receive(frame)),
      onEdgeLost: () => this.#enqueue('in', async () => this.#live.handleEdgeLoss()),
      onConflictChange: (hasConflict) => this.peers.setSuspended(hasConflict),
      onChange: () => this.#onChange(),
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

    device.setCommitListener(() => this.#handleCommit())
    membership.setRosterListener(() => {
      this.peers.hideFormerMembers()

      // The keys may have changed, and others drop a presence that is encrypted with an old one.
      this.presenceSync.announce()
    })

    if (early !== undefined) {
      early.handOver()
      void device.commit() // Starts the retries if the last commit has failed.
    } else if (hasContent(doc)) {
      this.#addOwnContent(Y.encodeStateAsUpdate(doc))
    }

    this.#binding.attach()
    this.#binding.load(updates)
  }

  #createBinding(): DocBinding {
    const { doc, membership, device } = this
    return new DocBinding({
      doc,
      membership,
      device,
      origin: this,
      isClosed: () => this.#state === 'closed',
      onLocalEdit: (update) => this.#handleLocalEdit(update),
      onRemoteUpdate: (update, source) => this.#forwardRemoteUpdate(update, source),
      onProblem: () => this.#onChange(),
      onError: (error) => this.#ports.onError(error),
    })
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
      isClosing: () => this.#state !== 'open',
      onChange: () => this.#onChange(),
    })
  }

  // ---- state ------------------------------------------------------------------------------------

  /** Sets the one listener that is called whenever the replica's state may have changed. */
  setChangeListener(listener: () => void): void {
    this.#onChange = listener
  }

  /** The room whose document this is. */
  get room(): string | undefined {
    return this.membership.room?.name
  }

  /** The number of other clients that are connected to this document at the edge. */
  get otherClientCount(): number {
    return this.#live.otherClientCount
  }

  /** True if the edge lacks edits that were made on this device. */
  get hasUnsentEdits(): boolean {
    return [...this.device.pending.values()].some(({ isOwn }) => isOwn)
  }

  /** True if the Y.Doc has edits that can never be saved, because it is damaged or a reader's. */
  get hasUnsavableEdits(): boolean {
    // A damaged Y.Doc never finishes its transactions, so later edits pile up in this list of Yjs.
    const unfinishedTransactions = this.isDamaged ? this.doc._transactionCleanups : []
    return this.hasDiverged || unfinishedTransactions.some(({ local }) => local)
  }

  /** A damaged Y.Doc stops reporting edits, and its content is no longer sent to peers. */
  get isDamaged(): boolean {
    return this.#binding.isDamaged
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

  // ---- discarding, receiving and closing --------------------------------------------------------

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
      this.#onChange()
    }
  }

  receiveFromPeer(peer: SyncPeer, message: Uint8Array): void {
    this.#enqueue('peers', async () => {
      // We cannot decrypt the message yet, but the log may be about to deliver the keys.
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
    if (this.#state === 'open') {
      this.#state = 'closing'
    }

    this.#binding.detach()
    this.presenceSync.close()
    await this.#queues.out.settled()

    this.#state = 'closed'
    this.log.close()
    this.#live.close()
    this.#commitAlarm?.cancel()
    await this.device.commit()
  }

  /** Nothing tells us when a full disk has space again, so a failed commit is repeated. */
  #handleCommit(): void {
    const { time } = this.#ports
    this.#commitAlarm?.cancel()

    if (this.device.hasFailed && this.#state !== 'closed') {
      const retryAtMs = time.nowMs() + DOCUMENT_RETRY_MS
      this.#commitAlarm = time.setAlarm(retryAtMs, () => void this.device.commit())
    }

    this.#onChange()
  }

  // ---- local and remote updates -----------------------------------------------------------------

  /**
   * Applies updates from the edge's log. If the Y.Doc is still empty, they may be the whole
   * document, which `load` applies faster. However, `load` does not forward them to peers, so we
   * use it only if there are none.
   */
  #applyLogged(updates: readonly Uint8Array[]): void {
    if (!hasContent(this.doc) && !this.peers.isActive && this.#state === 'open') {
      this.#binding.load(updates)
    } else {
      this.#binding.apply(updates, 'log')
    }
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
    if (!this.membership.isReader) {
      this.device.addPending(update)
      return
    }

    // A reader cannot save that content, so it diverges unless the log already has all of it. A
    // `Coverage` is the set of Yjs operations that an update, or the log, contains.
    const content = Coverage.fromUpdate(update) ?? new Coverage()
    if (!this.device.coverage.contains(content)) {
      diverged.add(this.doc)
    }
  }

  #handleLocalEdit(update: Uint8Array): void {
    if (this.otherClientCount > 0) {
      this.#live.sendEdit(update)
    }

    if (this.peers.isActive && this.log.maySend) {
      this.#enqueue('out', () => this.peers.forwardUpdate(update))
    }

    this.#addPending(update)
  }

  #forwardRemoteUpdate(update: Uint8Array, source: UpdateSource | undefined): void {
    if (this.peers.isActive) {
      this.#enqueue('out', () => this.peers.forwardUpdate(update, source))
    }
  }

  /** Pass `adoptAtMs` for another client's edit. */
  #addPending(update: Uint8Array, adoptAtMs?: number): void {
    const wasSeenLive = this.otherClientCount > 0 && update.length <= LIVE_BYTES_MAX
    const sharedAtMs = wasSeenLive ? this.#ports.time.nowMs() : undefined

    this.device.addPending(update, { adoptAtMs, sharedAtMs })
    this.log.scheduleAppend()
    this.#onChange()
  }

  /**
   * Applies a live edit or an update from a peer, which may not be in the log yet. A writer also
   * records it as pending, in case it has to adopt it.
   */
  #applyUnlogged(update: Uint8Array, source: 'live' | SyncPeer): void {
    if (this.isDamaged) {
      return
    }

    if (Coverage.fromUpdate(update) === undefined) {
      return this.#ports.onDropped('malformed')
    }

    // A daily allowance limits how many edits others can make us adopt, and we drop the rest. It
    // does not apply to our own tabs, or to peers while we are cut off from the edge.
    const nowMs = this.#ports.time.nowMs()
    const isFromOwnTab = source !== 'live' && source.name === OTHER_TABS
    const isFromPeerWhileOffline = source !== 'live' && !this.log.isSynced

    if (isFromPeerWhileOffline) {
      this.#appends.adoptOverdue(nowMs) // This keeps them from being charged to the allowance.
    } else if (!isFromOwnTab && !this.#appends.canAfford(update, nowMs)) {
      return this.#ports.onDropped('over-window')
    }

    // Yjs repeats all earlier deletions in a peer's reply, so many updates bring nothing new.
    const { mayBeNew } = this.#binding.applyOne(update, source)
    if (mayBeNew && this.membership.isWriter && !this.isDamaged) {
      this.#addPending(update, this.#appends.adoptAtMs(nowMs))
    }
  }

  // ---- sending and receiving --------------------------------------------------------------------

  #sendPresence(state: OutgoingState): void {
    this.#live.sendPresence(state)

    if (this.peers.isActive) {
      this.#enqueue('out', () => this.peers.forwardPresence(state))
    }
  }

  #enqueue(queue: 'in' | 'out' | 'peers', task: () => Promise<void>): void {
    if (this.#state === 'closed') {
      return
    }

    this.#queues[queue].run(task).catch((error) => {
      if (error instanceof WireError) {
        this.#ports.onDropped('malformed')
      } else {
        this.#ports.onError(error)
      }
    })
  }
}

/** Creates this device's stored copy of the document's updates. */
function newDeviceLog(ports: ReplicaPorts, access: DocumentAccess, options: ReplicaOptions) {
  // The catalogue is the document that only lists the user's other documents, so `signOut()` need
  // not wait for its edits. The tab's id is part of the storage key of each pending edit.
  const isCatalogue = access.creation?.salt === CATALOGUE_SALT
  const tabPrefix = isCatalogue ? BOOKKEEPING_MARK : ''

  return new DeviceLog({
    ...ports,
    name: toBase64url(access.id),
    tab: tabPrefix + toBase64url(ports.suite.random(TAB_ID_BYTES)),
    // The application's server neither applies nor stores the content. A valid update can take
    // minutes to apply, which would block the thread that all rooms share. The server is also never
    // offline, and a stored copy would not count against any storage budget.
    isServerCopy: access.isServer ?? false,
    isRosterOnly: options.isRosterOnly ?? false,
  })
}
