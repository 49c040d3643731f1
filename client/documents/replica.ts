// A *replica* connects a Y.Doc to this device's storage (`storedCopy`), to the edge's log of
// encrypted edits (`logSync`), and to other tabs and peers (`peers`). It gets all platform APIs as
// `ports`, so it also runs in the simulator.
//
// A local edit takes two paths. It goes to the other connected clients at once, as a *live* frame
// that is not stored. It also becomes *pending*, until we have appended it to the log.
//
// A writer records other clients' live edits as pending too, and appends them if their authors fail
// to do so (unlogged-updates.ts).

import type * as Y from 'yjs'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { AppendSchedule } from '../../protocol/documents/append-schedule.ts'
import { DOCUMENT_RETRY_MS, LIVE_BYTES_MAX } from '../../protocol/documents/limits.ts'
import type { Alarm } from '../core/index.ts'
import type { DocumentAccess } from './access-types.ts'
import { diverged } from './divergence.ts'
import { DocBinding } from './doc-binding.ts'
import { LiveFrames } from './live-frames.ts'
import { LogSync } from './log-sync.ts'
import type { Membership } from './membership.ts'
import { PeerSync } from './peer-sync.ts'
import type { UpdateOrigin } from './pending-set.ts'
import type { DocumentPresence } from './presence.ts'
import { type OutgoingPresence, PresenceSync } from './presence-sync.ts'
import { type LoadedDocument, loadFromStorage } from './replica-loading.ts'
import type { ReplicaOptions, ReplicaPorts } from './replica-options.ts'
import { ReplicaQueues } from './replica-queues.ts'
import type { StoredCopy } from './stored-copy.ts'
import type { SyncPeer, UpdateSource } from './sync-peer.ts'
import { UnloggedUpdates } from './unlogged-updates.ts'
import { hasContent } from './updates.ts'

export class Replica {
  /** The document's id as text. */
  readonly id: string
  readonly doc: Y.Doc
  readonly storedCopy: StoredCopy
  readonly membership: Membership
  readonly logSync: LogSync
  readonly presence: DocumentPresence
  readonly presenceSync: PresenceSync
  /** It is *active* while there is at least one tab or peer to forward updates to. */
  readonly peers: PeerSync
  readonly #ports: ReplicaPorts
  readonly #appendSchedule: AppendSchedule
  readonly #live: LiveFrames
  readonly #binding: DocBinding
  readonly #unloggedUpdates: UnloggedUpdates
  readonly #queues: ReplicaQueues
  #commitAlarm: Alarm | undefined
  /** While `closing`, the replica still sends what is in its outgoing queue. */
  #state: 'open' | 'closing' | 'closed' = 'open'
  #onChange = () => {}
  #hasFinishedDiscarding = false

  /** Opens the replica with this device's content. Call `logSync.connect()` to start syncing. */
  static async open(
    ports: ReplicaPorts,
    access: DocumentAccess,
    options: ReplicaOptions,
  ): Promise<Replica> {
    const loaded = await loadFromStorage(ports, access, options)
    loaded.claimDoc()
    return new Replica(toBase64url(access.id), ports, options, loaded)
  }

  private constructor(
    id: string,
    ports: ReplicaPorts,
    { doc, schema }: ReplicaOptions,
    { storedCopy, membership, presence, updates }: LoadedDocument,
  ) {
    this.id = id
    this.doc = doc
    this.storedCopy = storedCopy
    this.membership = membership
    this.presence = presence
    this.#ports = ports
    this.#queues = new ReplicaQueues(ports)

    this.#binding = this.#createBinding()
    this.#appendSchedule = new AppendSchedule(storedCopy.pending, ports.random())
    this.presenceSync = new PresenceSync(presence, ports, (own) => this.#sendPresence(own))
    this.logSync = this.#createLogSync(schema)
    this.#unloggedUpdates = this.#createUnloggedUpdates()
    this.peers = this.#createPeerSync()
    this.#live = this.#createLiveFrames()

    storedCopy.setCommitListener(() => this.#handleCommit())
    membership.setRosterListener(() => this.#handleMembersChange())

    this.#binding.attach()
    this.#binding.load(updates)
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
    return [...this.storedCopy.pending.values()].some(({ isOwn }) => isOwn)
  }

  /** True if a malicious update has broken the Y.Doc, which then stops reporting edits. */
  get isDamaged(): boolean {
    return this.#binding.isDamaged
  }

  /** True if the Y.Doc has edits that must never be saved: a reader's, or discarded ones. */
  get hasDiverged(): boolean {
    return diverged.has(this.doc)
  }

  get hasUnsavableEdits(): boolean {
    return this.hasDiverged || this.#binding.hasEditsSinceDamage
  }

  /**
   * True if the application needs a new Y.Doc. That is so after `discard()` has finished, and when
   * a reader who has edited the Y.Doc becomes a writer.
   */
  get isDiscarded(): boolean {
    const hasStoppedSyncing = this.logSync.isClosed // Both `discard()` and `close()` cause this.
    if (hasStoppedSyncing) {
      return this.#hasFinishedDiscarding
    }

    return this.hasDiverged && this.membership.isWriter
  }

  // ---- discarding and closing -------------------------------------------------------------------

  /**
   * Gives up the unsent edits. `deleteStored` removes them from storage. The application is told
   * only after that, because it may reopen the document at once, and would load them again.
   */
  async discard(deleteStored?: () => Promise<void>): Promise<void> {
    diverged.add(this.doc)
    this.logSync.close()

    try {
      await this.storedCopy.freeze()
      await deleteStored?.()
    } finally {
      this.#hasFinishedDiscarding = true
      this.#onChange()
    }
  }

  /** Tells the others that this client is leaving, and waits until everything is stored. */
  async close(): Promise<void> {
    if (this.#state === 'open') {
      this.#state = 'closing'
    }

    this.#binding.detach()
    this.presenceSync.close()
    await this.#queues.outgoingSettled()

    this.#state = 'closed'
    this.#queues.close()
    this.logSync.close()
    this.#live.close()
    this.#commitAlarm?.cancel()
    await this.storedCopy.commit()
  }

  // ---- sending ----------------------------------------------------------------------------------

  #handleLocalEdit(update: Uint8Array): void {
    if (this.otherClientCount > 0) {
      this.#live.sendEdit(update)
    }

    // We keep our edits from peers while we may not write, or a thief could know the current keys.
    if (this.logSync.mayShareEdits) {
      this.#forwardToPeers(update, 'local')
    }

    this.#addPending(update)
  }

  #forwardToPeers(update: Uint8Array, source: UpdateSource): void {
    if (this.peers.isActive) {
      this.#queues.send(() => this.peers.forwardUpdate(update, source))
    }
  }

  #addPending(update: Uint8Array, origin?: UpdateOrigin): void {
    // Another writer can append the edit for us only if it has received it as a live frame.
    const wasSeenLive = this.otherClientCount > 0 && update.length <= LIVE_BYTES_MAX
    const sentLiveAtMs = wasSeenLive ? this.#ports.time.nowMs() : undefined

    this.storedCopy.addPending(update, { ...origin, sentLiveAtMs })
    this.logSync.scheduleAppend()
    this.#onChange()
  }

  /** Peers may get the whole Y.Doc, unless it has edits that this client must keep to itself. */
  #mayShareDoc(): boolean {
    const hasOnlyLoggedEdits = this.storedCopy.pending.size === 0
    return !this.hasDiverged && (hasOnlyLoggedEdits || this.logSync.mayShareEdits)
  }

  #sendPresence(presence: OutgoingPresence): void {
    this.#live.sendPresence(presence)

    if (this.peers.isActive) {
      this.#queues.send(() => this.peers.forwardPresence(presence))
    }
  }

  // ---- receiving --------------------------------------------------------------------------------

  receiveFromPeer(peer: SyncPeer, message: Uint8Array): void {
    this.#queues.receiveFromPeer(async () => {
      // We cannot decrypt the message yet, but the log may be about to deliver the keys.
      if (this.membership.keys === undefined) {
        await this.logSync.idle
      }

      if (!this.isDamaged) {
        await this.peers.receive(peer, message)
      }
    })
  }

  #applyLogged(updates: readonly Uint8Array[]): void {
    // `load` is faster for a whole document, but it forwards nothing to peers. It also attaches a
    // listener to the Y.Doc, which must not happen once we are closing.
    const mayBeWholeDocument = !hasContent(this.doc)
    const canUseLoad = !this.peers.isActive && this.#state === 'open'

    if (mayBeWholeDocument && canUseLoad) {
      this.#binding.load(updates)
    } else {
      this.#binding.apply(updates, 'log')
    }
  }

  #handleMembersChange(): void {
    this.peers.hideExcludedPeers()

    // The keys may have changed, and others drop a presence that is encrypted with an old one.
    this.presenceSync.announce()
  }

  /** Nothing tells us when a full disk has space again, so a failed commit is repeated. */
  #handleCommit(): void {
    const { time } = this.#ports
    this.#commitAlarm?.cancel()

    if (this.storedCopy.hasFailed && this.#state !== 'closed') {
      const retryAtMs = time.nowMs() + DOCUMENT_RETRY_MS
      this.#commitAlarm = time.setAlarm(retryAtMs, () => void this.storedCopy.commit())
    }

    this.#onChange()
  }

  // ---- wiring -----------------------------------------------------------------------------------

  #createBinding(): DocBinding {
    const { doc, membership, storedCopy } = this
    return new DocBinding({
      doc,
      membership,
      storedCopy,
      origin: this,
      isClosed: () => this.#state === 'closed',
      onLocalEdit: (update) => this.#handleLocalEdit(update),
      onRemoteUpdate: (update, source) => this.#forwardToPeers(update, source),
      onProblem: () => this.#onChange(),
      onError: (error) => this.#ports.onError(error),
    })
  }

  #createLogSync(schema: number): LogSync {
    const { membership, storedCopy } = this
    return new LogSync({
      ...this.#ports,
      schema,
      membership,
      storedCopy,
      appendSchedule: this.#appendSchedule,
      findUnloggedContent: () => this.#binding.encodeUnloggedContent(),
      apply: (updates) => this.#applyLogged(updates),
      onLiveFrame: (frame) => this.#queues.receiveLive(() => this.#live.receive(frame)),
      onEdgeLost: () => this.#queues.receiveLive(async () => this.#live.handleEdgeLoss()),
      onConflictChange: (hasConflict) => this.peers.setRosterConflict(hasConflict),
      onChange: () => this.#onChange(),
    })
  }

  #createUnloggedUpdates(): UnloggedUpdates {
    return new UnloggedUpdates({
      ports: this.#ports,
      binding: this.#binding,
      membership: this.membership,
      appendSchedule: this.#appendSchedule,
      isOffline: () => !this.logSync.isSynced,
      addPending: (update, origin) => this.#addPending(update, origin),
      onKnownOwnEdit: () => {
        this.storedCopy.countPendingAsOwnWork()
        this.#onChange()
      },
    })
  }

  #createPeerSync(): PeerSync {
    return new PeerSync({
      doc: this.doc,
      membership: this.membership,
      presence: this.presenceSync,
      dateMs: this.#ports.dateMs,
      mayShareDoc: () => this.#mayShareDoc(),
      addRoster: (entries, isAllowed) => this.logSync.addRoster(entries, isAllowed),
      apply: (update, from) => this.#unloggedUpdates.applyFromPeer(update, from),
    })
  }

  #createLiveFrames(): LiveFrames {
    const { membership, storedCopy, logSync, presenceSync, peers } = this
    return new LiveFrames({
      ...this.#ports,
      membership,
      storedCopy,
      logSync,
      presenceSync,
      peers,
      appendSchedule: this.#appendSchedule,
      enqueueOutgoing: (task) => this.#queues.send(task),
      applyEdit: (update, sender) => this.#unloggedUpdates.applyLive(update, sender),
      isClosing: () => this.#state !== 'open',
      onChange: () => this.#onChange(),
    })
  }
}
