// Syncs a document without going through the edge. This identity's tabs always sync with each other
// in this way. Linked members do so only while at least one of them is disconnected from the edge.
// Two peers exchange Yjs state vectors, send each other what is missing, and then forward every new
// update.
//
// The replica (replica.ts) owns this class, and peer-links.ts supplies its peers. The *roster* is
// the document's signed list of members, and each change of its keys starts a new *epoch*.
//
// The sender may be a modified client, so the receiver enforces the same rules as the edge: an
// update requires a writer's role and the `send` right, and presence requires the `presence`
// right. A roster entry requires the same rights as it would at the edge. Nothing is sent to a peer
// whose rights are not known (peer-links.ts decides that).
//
// In a room's document, all users with the same role share one roster member, called a *group*, so
// the roster cannot tell whether a peer is a writer. There, an update is encrypted in the format of
// the live edits that the edge relays, which proves that its sender has the write key.

import * as Y from 'yjs'
import { NO_BYTES } from '../../protocol/core/base/units.ts'
import { DENIED } from '../../protocol/core/wire/frame-registry.ts'
import { type EpochKeys, presenceUse } from '../../protocol/documents/crypto/keys.ts'
import { encodeLogEntry, type LogEntry, needsSendRight } from '../../protocol/documents/entry.ts'
import { invitationExpiresAtMs } from '../../protocol/documents/roster-slot.ts'
import type { Contact } from '../core/index.ts'
import type { Membership } from './membership.ts'
import {
  decodeSyncMessage,
  encodeSyncMessage,
  type Greeting,
  isGreeting,
  type SealedMessage,
} from './peer-messages.ts'
import type { OutgoingState, PresenceSync } from './presence-sync.ts'

/** The name of the single peer that stands for all other tabs of this identity. */
export const OTHER_TABS = 'other tabs'

export interface SyncPeer {
  /** The peer's connection id, or `OTHER_TABS`. */
  readonly name: string
  /** The peer's id, as authenticated by the link. */
  readonly id: Uint8Array
  /**
   * Returns the rights that the peer lacks, as bits of `DENIED`, or undefined while its rights are
   * not known.
   */
  deniedRights(): number | undefined
  /** The peer as the application sees it. This identity's other tabs have none. */
  contact?(): Contact
  send(message: Uint8Array): void
}

/** Where an update came from: this device's storage or the edge's log, a live frame, or a peer. */
export type UpdateSource = 'log' | 'live' | SyncPeer

export interface PeerSyncOptions {
  readonly doc: Y.Doc
  readonly membership: Membership
  readonly presence: PresenceSync
  /** Returns false if the document has local edits that this client is not allowed to append. */
  mayShare(): boolean
  /** Returns the current date, which is used to expire invitations. */
  dateMs(): number
  /** Verifies roster entries from a peer, and adds those that `isAllowed` accepts. */
  addRoster(entries: Uint8Array[], isAllowed: (entry: LogEntry) => boolean): Promise<unknown>
  apply(update: Uint8Array, from: SyncPeer): void
}

interface RemoteState {
  /**
   * The version of the peer's roster. Undefined until the peer reports that it has the document
   * open.
   */
  version?: number
  /** True if the peer is disconnected from the edge. */
  isOffline?: boolean
}

function isOtherTabs(peer: SyncPeer): boolean {
  return peer.name === OTHER_TABS
}

function hasRight(peer: SyncPeer, right: 'send' | 'presence'): boolean {
  const denied = peer.deniedRights()
  return denied !== undefined && (denied & DENIED[right]) === 0
}

const EMPTY_UPDATE = Uint8Array.of(0, 0)

export class PeerSync {
  readonly #options: PeerSyncOptions
  readonly #peers = new Map<SyncPeer, RemoteState>()
  #isOffline = false
  #isSuspended = false

  constructor(options: PeerSyncOptions) {
    this.#options = options
  }

  /** True if there is at least one peer to forward updates to. */
  get isActive(): boolean {
    return this.#receivers.length > 0
  }

  add(peer: SyncPeer): void {
    this.#peers.set(peer, {})
    if (this.#isOffline || isOtherTabs(peer)) {
      this.greet(peer)
    }
  }

  remove(peer: SyncPeer): void {
    this.#peers.delete(peer)
    this.#options.presence.closeRoute(peer.name)
  }

  /** A removed member's link stays open, but its presence must not outlast its membership. */
  hideFormerMembers(): void {
    for (const peer of this.#peers.keys()) {
      if (this.#findRole(peer) === undefined) {
        this.#options.presence.closeRoute(peer.name)
      }
    }
  }

  /**
   * While suspended, nothing is exchanged with other identities, because our roster may list
   * members that have been removed.
   */
  setSuspended(isSuspended: boolean): void {
    this.#isSuspended = isSuspended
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

  /**
   * Sends our state vector. The peer replies to a `hello` with its own, so that both sides catch
   * up.
   */
  greet(peer: SyncPeer, kind: 'hello' | 'answer' = 'hello'): void {
    const { doc, membership } = this.#options
    if (this.#findRole(peer) === undefined) {
      return
    }

    const { version } = membership.roster
    const stateVector = Y.encodeStateVector(doc)
    peer.send(encodeSyncMessage({ kind, version, isOffline: this.#isOffline, stateVector }))
  }

  /** Updates from the edge are not forwarded to other tabs, which have their own sockets. */
  async forwardUpdate(update: Uint8Array, source?: UpdateSource): Promise<void> {
    const isFromEdge = source === 'log' || source === 'live'

    for (const peer of this.#receivers) {
      const hasOwnCopy = peer === source || (isOtherTabs(peer) && isFromEdge)
      if (!hasOwnCopy) {
        await this.#sendUpdate(peer, update)
      }
    }
  }

  /** Other tabs get our presence only from the edge, because they could not tell if we crashed. */
  async forwardPresence({ senderId, state }: OutgoingState): Promise<void> {
    for (const peer of this.#receivers) {
      if (!isOtherTabs(peer)) {
        await this.#sendSealed(peer, 'presence', (keys) => keys.seal(presenceUse(senderId), state))
      }
    }
  }

  /** Rejects with a WireError if the message is malformed. */
  async receive(peer: SyncPeer, bytes: Uint8Array): Promise<void> {
    const remote = this.#peers.get(peer)
    if (remote === undefined || this.#findRole(peer) === undefined) {
      return
    }

    const message = decodeSyncMessage(bytes)
    if (isGreeting(message)) {
      remote.version = message.version
      remote.isOffline = message.isOffline
      await this.#answerGreeting(peer, message)
      return
    }

    if (message.roster.length > 0) {
      await this.#options.addRoster(message.roster, (entry) => this.#mayPassOn(peer, entry))
    }

    if (message.kind === 'update') {
      await this.#receiveUpdate(peer, message)
    } else {
      await this.#receivePresence(peer, message)
    }
  }

  /** Sends the peer what it lacks. */
  async #answerGreeting(peer: SyncPeer, { kind, stateVector }: Greeting): Promise<void> {
    const { doc, presence } = this.#options
    if (kind === 'hello') {
      this.greet(peer, 'answer')
    }

    // Send even an empty update, because it carries the roster entries that the peer lacks.
    const update = this.#options.mayShare() ? Y.encodeStateAsUpdate(doc, stateVector) : EMPTY_UPDATE
    await this.#sendUpdate(peer, update)

    // Once both of us reach the edge again, the peer's presence comes from there, not by the link.
    if (!this.#receivers.includes(peer)) {
      presence.closeRoute(peer.name)
    }

    presence.announce()
  }

  async #receiveUpdate(peer: SyncPeer, { epoch, sealed }: SealedMessage): Promise<void> {
    const keys = this.#findKeys(epoch)
    const isForGroup = this.#options.membership.group !== undefined
    const update = await (isForGroup ? keys?.openLive(sealed) : keys?.open('peer', sealed))

    const role = this.#findRole(peer)
    const isWriter = role !== undefined && role !== 'read'
    if (update !== undefined && isWriter && hasRight(peer, 'send')) {
      this.#options.apply(update, peer)
    }
  }

  async #receivePresence(peer: SyncPeer, { epoch, sealed }: SealedMessage): Promise<void> {
    const sender = peer.contact?.()
    if (sender === undefined) {
      return
    }

    const state = await this.#findKeys(epoch)?.open(presenceUse(sender.id), sealed)
    const isSyncing = this.#findRole(peer) !== undefined && this.#receivers.includes(peer)
    if (state !== undefined && isSyncing && hasRight(peer, 'presence')) {
      this.#options.presence.receive(peer.name, { ...sender, connectionId: peer.name }, state)
    }
  }

  /**
   * Returns the keys for a message of this epoch. In a room's document only the current keys are
   * accepted, because knowing them is the only proof that the sender still has access.
   */
  #findKeys(epoch: number): EpochKeys | undefined {
    const { group, epochs, keys } = this.#options.membership
    return group === undefined ? epochs[epoch] : keys
  }

  #sendUpdate(peer: SyncPeer, update: Uint8Array): Promise<void> {
    return this.#sendSealed(peer, 'update', async (keys) => {
      const { group, hasReaders } = this.#options.membership
      if (group === undefined) {
        return keys.seal('peer', update)
      }

      // A reader has no write key, so its message only carries roster entries.
      return group.role === 'write' ? keys.sealLive(update, hasReaders) : NO_BYTES
    })
  }

  /** Applies the edge's rules for who may pass on a roster entry. */
  #mayPassOn(peer: SyncPeer, entry: LogEntry): boolean {
    // An entry from a peer is provisional until the edge confirms it. A deletion erases this
    // device's copy, which cannot be undone, so we accept it only from the edge.
    if (entry.kind === 'delete') {
      return false
    }

    // An admin's entry can remove members, which is final as soon as we accept it. It might come
    // from a device that the admin has since removed, whose entries the edge refuses. So we take
    // such entries from a peer only while we cannot reach the edge, or if it is one of our tabs.
    if (needsSendRight(entry)) {
      const mayBypassEdge = this.#isOffline || isOtherTabs(peer)
      return mayBypassEdge && hasRight(peer, 'send')
    }

    // That leaves the entries that members sign for themselves. A `join` must use an unexpired
    // invitation, unless an admin passes it on.
    const invitation = this.#options.membership.roster.signerOf(entry)?.invitation
    if (invitation === undefined || this.#findRole(peer) === 'admin') {
      return true
    }

    return this.#options.dateMs() <= invitationExpiresAtMs(invitation)
  }

  /**
   * The peers to which we forward updates. They have the document open, and either are our other
   * tabs, or cannot be reached through the edge because one of us is disconnected from it.
   */
  get #receivers(): SyncPeer[] {
    const receivers: SyncPeer[] = []
    for (const [peer, { version, isOffline }] of this.#peers) {
      const needsLink = isOtherTabs(peer) || isOffline || this.#isOffline
      if (version !== undefined && needsLink) {
        receivers.push(peer)
      }
    }

    return receivers
  }

  /** Returns a peer's role, or undefined if we must not sync with it. */
  #findRole({ name, id, deniedRights }: SyncPeer) {
    if (deniedRights() === undefined || (this.#isSuspended && name !== OTHER_TABS)) {
      return undefined
    }

    // The roster does not list the users of a password or of a group. We treat them as writers, and
    // rely on the keys that they encrypt with to prove their access.
    const { hasPassword, group, roster } = this.#options.membership
    if (hasPassword || group !== undefined) {
      return 'write'
    }

    // The roster also lists the keys of unused invitations. These get no role, or their holders
    // could take part without ever joining, even after the invitation has expired.
    const slot = roster.find(id)
    return slot?.invitation ? undefined : slot?.role
  }

  /**
   * Sends content along with the roster entries that the peer lacks, which may contain its next key
   * or a removal.
   */
  async #sendSealed(
    peer: SyncPeer,
    kind: SealedMessage['kind'],
    seal: (keys: EpochKeys) => Promise<Uint8Array>,
  ): Promise<void> {
    const { keys, roster } = this.#options.membership
    const { epoch } = roster
    const remote = this.#peers.get(peer)
    if (keys === undefined || remote === undefined || this.#findRole(peer) === undefined) {
      return
    }

    const sealed = await seal(keys)
    const missingEntries = roster.entries.slice(remote.version).map(encodeLogEntry)
    peer.send(encodeSyncMessage({ kind, epoch, sealed, roster: missingEntries }))

    remote.version = Math.max(remote.version ?? 0, roster.version)
  }
}
