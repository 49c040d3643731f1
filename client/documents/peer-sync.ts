// Syncs a document without going through the edge. This identity's tabs always sync with each other
// in this way. Linked members do so only while at least one of them is disconnected from the edge.
// Each linked member is one *peer*, and all our other tabs together count as one more.
//
// Two peers greet each other with their Yjs state vectors, send each other what is missing, and
// then forward every new update. Each message also carries the entries that its receiver lacks of
// the *roster*, the document's signed list of members.

import * as Y from 'yjs'
import { type EpochKeys, presenceUse } from '../../protocol/documents/crypto/keys.ts'
import { encodeLogEntry, type LogEntry } from '../../protocol/documents/entry.ts'
import type { Membership } from './membership.ts'
import { findKeys, openUpdate, sealUpdate } from './peer-encryption.ts'
import {
  decodeSyncMessage,
  encodeSyncMessage,
  type Greeting,
  isGreeting,
  type SealedMessage,
} from './peer-messages.ts'
import { PeerRules } from './peer-rules.ts'
import type { OutgoingPresence, PresenceSync } from './presence-sync.ts'
import { isOtherTabs, type SyncPeer, type UpdateSource } from './sync-peer.ts'

export interface PeerSyncOptions {
  readonly doc: Y.Doc
  readonly membership: Membership
  readonly presence: Pick<PresenceSync, 'announce' | 'receive' | 'forgetRoute'>
  /** False if the Y.Doc has edits that must not leave this client, such as a reader's. */
  mayShareDoc(): boolean
  /** Returns the current date, which is used to expire invitations. */
  dateMs(): number
  /** Verifies roster entries from a peer, and adds those that `isAllowed` accepts. */
  addRoster(entries: Uint8Array[], isAllowed: (entry: LogEntry) => boolean): Promise<unknown>
  apply(update: Uint8Array, from: SyncPeer): void
}

interface RemoteState {
  /** True once the peer has greeted us, which shows that it has the document open. */
  hasGreeted: boolean
  /** How many roster entries the peer has reported, or we have sent it since. */
  rosterEntryCount: number
  /** True if the peer is disconnected from the edge. */
  isOffline: boolean
}

/** How Yjs encodes an update without changes. */
const EMPTY_UPDATE = Uint8Array.of(0, 0)

export class PeerSync {
  readonly #options: PeerSyncOptions
  readonly #rules: PeerRules
  readonly #peers = new Map<SyncPeer, RemoteState>()
  /** True if this client is disconnected from the edge. */
  #isOffline = false
  #hasRosterConflict = false

  constructor(options: PeerSyncOptions) {
    this.#options = options
    this.#rules = new PeerRules({
      membership: options.membership,
      dateMs: options.dateMs,
      hasRosterConflict: () => this.#hasRosterConflict,
    })
  }

  // ---- the peers --------------------------------------------------------------------------------

  /** True if there is at least one peer to forward updates to. */
  get isActive(): boolean {
    return this.#receivers.length > 0
  }

  /**
   * The peers with which we sync directly right now. They have the document open, and either they
   * are our other tabs, or one side is disconnected from the edge.
   */
  get #receivers(): SyncPeer[] {
    const receivers: SyncPeer[] = []
    for (const [peer, { hasGreeted, isOffline }] of this.#peers) {
      const needsDirectSync = isOtherTabs(peer) || isOffline || this.#isOffline
      if (hasGreeted && needsDirectSync) {
        receivers.push(peer)
      }
    }

    return receivers
  }

  add(peer: SyncPeer): void {
    this.#peers.set(peer, { hasGreeted: false, rosterEntryCount: 0, isOffline: false })
    if (this.#isOffline || isOtherTabs(peer)) {
      this.greet(peer)
    }
  }

  remove(peer: SyncPeer): void {
    this.#peers.delete(peer)
    this.#hidePresence(peer)
  }

  /** Call this when the roster changes. A removed member's link stays, but its presence must go. */
  hideExcludedPeers(): void {
    for (const peer of this.#peers.keys()) {
      if (!this.#rules.maySyncWith(peer)) {
        this.#hidePresence(peer)
      }
    }
  }

  /** While our roster conflicts with the edge's, we sync only with our own tabs. */
  setRosterConflict(hasConflict: boolean): void {
    this.#hasRosterConflict = hasConflict
    for (const peer of this.#peers.keys()) {
      this.greet(peer)
    }
  }

  setOffline(isOffline: boolean): void {
    if (this.#isOffline === isOffline) {
      return
    }

    this.#isOffline = isOffline

    for (const peer of this.#peers.keys()) {
      if (!isOtherTabs(peer)) {
        this.greet(peer)
      }
    }
  }

  #hidePresence(peer: SyncPeer): void {
    this.#options.presence.forgetRoute(peer.name)
  }

  // ---- sending ----------------------------------------------------------------------------------

  /** Sends our state vector. The peer answers a `hello` with its own, so both sides catch up. */
  greet(peer: SyncPeer, kind: Greeting['kind'] = 'hello'): void {
    const { doc, membership } = this.#options
    if (!this.#rules.maySyncWith(peer)) {
      return
    }

    const { version } = membership.roster
    const stateVector = Y.encodeStateVector(doc)
    peer.send(encodeSyncMessage({ kind, version, isOffline: this.#isOffline, stateVector }))
  }

  /** The caller must pass a local edit only if this client may share it. */
  async forwardUpdate(update: Uint8Array, source: UpdateSource): Promise<void> {
    // Our other tabs read the edge's log and its live updates themselves.
    const isFromEdge = source === 'log' || source === 'live'

    for (const peer of this.#receivers) {
      const hasUpdate = peer === source || (isOtherTabs(peer) && isFromEdge)
      if (!hasUpdate) {
        await this.#sendUpdate(peer, update)
      }
    }
  }

  /** Other tabs get our presence only from the edge, because they could not tell if we crashed. */
  async forwardPresence({ senderId, encoded }: OutgoingPresence): Promise<void> {
    const seal = (keys: EpochKeys) => keys.seal(presenceUse(senderId), encoded)

    for (const peer of this.#receivers) {
      if (!isOtherTabs(peer)) {
        await this.#sendSealed(peer, 'presence', seal)
      }
    }
  }

  #sendUpdate(peer: SyncPeer, update: Uint8Array): Promise<void> {
    const { membership } = this.#options
    return this.#sendSealed(peer, 'update', (keys) => sealUpdate(membership, keys, update))
  }

  /**
   * Encrypts a payload with our current keys, and sends it with the roster entries that the peer
   * lacks. The peer may need those to obtain the same keys.
   */
  async #sendSealed(
    peer: SyncPeer,
    kind: SealedMessage['kind'],
    seal: (keys: EpochKeys) => Promise<Uint8Array>,
  ): Promise<void> {
    const { keys, roster } = this.#options.membership
    const { epoch } = roster
    const remote = this.#peers.get(peer)
    if (keys === undefined || remote === undefined || !this.#rules.maySyncWith(peer)) {
      return
    }

    const sealed = await seal(keys)
    const missingEntries = roster.entries.slice(remote.rosterEntryCount).map(encodeLogEntry)
    peer.send(encodeSyncMessage({ kind, epoch, sealed, roster: missingEntries }))

    remote.rosterEntryCount = Math.max(remote.rosterEntryCount, roster.entries.length)
  }

  // ---- receiving --------------------------------------------------------------------------------

  /** Rejects with a WireError if the message is malformed. */
  async receive(peer: SyncPeer, bytes: Uint8Array): Promise<void> {
    const remote = this.#peers.get(peer)
    if (remote === undefined || !this.#rules.maySyncWith(peer)) {
      return
    }

    const message = decodeSyncMessage(bytes)
    if (isGreeting(message)) {
      remote.hasGreeted = true
      remote.rosterEntryCount = message.version // A roster's version is its number of entries.
      remote.isOffline = message.isOffline
      await this.#answerGreeting(peer, message)
      return
    }

    if (message.roster.length > 0) {
      await this.#options.addRoster(message.roster, (entry) =>
        this.#rules.acceptsRosterEntryFrom(peer, entry, { isOffline: this.#isOffline }),
      )
    }

    if (message.kind === 'update') {
      await this.#receiveUpdate(peer, message)
    } else {
      await this.#receivePresence(peer, message)
    }
  }

  /** Sends the peer what it lacks. */
  async #answerGreeting(peer: SyncPeer, { kind, stateVector }: Greeting): Promise<void> {
    const { doc, presence, mayShareDoc } = this.#options
    if (kind === 'hello') {
      this.greet(peer, 'answer')
    }

    // Send even an empty update, because it carries the roster entries that the peer lacks.
    const update = mayShareDoc() ? Y.encodeStateAsUpdate(doc, stateVector) : EMPTY_UPDATE
    await this.#sendUpdate(peer, update)

    // Once both of us reach the edge again, the peer's presence comes from there, not by the link.
    if (!this.#receivers.includes(peer)) {
      this.#hidePresence(peer)
    }

    presence.announce()
  }

  async #receiveUpdate(peer: SyncPeer, message: SealedMessage): Promise<void> {
    const update = await openUpdate(this.#options.membership, message)
    if (update !== undefined && this.#rules.acceptsUpdateFrom(peer)) {
      this.#options.apply(update, peer)
    }
  }

  async #receivePresence(peer: SyncPeer, { epoch, sealed }: SealedMessage): Promise<void> {
    const { membership, presence } = this.#options
    const sender = peer.contact?.()
    if (sender === undefined) {
      return
    }

    const encoded = await findKeys(membership, epoch)?.open(presenceUse(sender.id), sealed)
    const isAccepted = this.#rules.acceptsPresenceFrom(peer) && this.#receivers.includes(peer)
    if (encoded !== undefined && isAccepted) {
      presence.receive(peer.name, { ...sender, connectionId: peer.name }, encoded)
    }
  }
}
