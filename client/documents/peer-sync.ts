// Syncs a document without going through the edge. This identity's tabs always sync with each other
// in this way. Linked members do so only while at least one of them is disconnected from the edge.
// Two peers exchange Yjs state vectors, send each other what is missing, and then forward every new
// update.
//
// The sender may be a modified client, so the receiver enforces the same rules as the edge: an
// update requires a writer's role and the `send` right, and awareness requires the `presence`
// right. A roster entry requires the same rights as it would at the edge. Nothing is sent to a peer
// whose rights are not known (peer-links.ts decides that).
//
// The roster of a room's document lists groups instead of peers, so it cannot tell who is a writer.
// There, an update is sealed like a live edit, which proves that its sender has the write key.

import * as Y from 'yjs'
import { WireError } from '../../protocol/core/base/bytes.ts'
import { decodeCbor, encodeCbor } from '../../protocol/core/base/cbor.ts'
import { NO_BYTES } from '../../protocol/core/base/units.ts'
import { unlessThrown } from '../../protocol/core/base/unless-thrown.ts'
import { DENIED } from '../../protocol/core/wire/frame-registry.ts'
import type { EpochKeys } from '../../protocol/documents/crypto/keys.ts'
import { encodeLogEntry, type LogEntry, needsSendRight } from '../../protocol/documents/entry.ts'
import { INVITATION_LIFETIME_MS } from '../../protocol/documents/limits.ts'
import type { Membership } from './membership.ts'
import type { DocumentPresence } from './presence.ts'

export interface SyncPeer {
  /**
   * The peer's connection id. All other tabs of this identity are treated as a single peer with an
   * empty name.
   */
  readonly name: string
  /** The peer's id, as authenticated by the link. */
  readonly id: Uint8Array
  /**
   * Returns the rights that the peer lacks, as bits of `DENIED`, or undefined while its rights are
   * not known.
   */
  denied(): number | undefined
  send(message: Uint8Array): void
}

export interface PeerSyncOptions {
  readonly doc: Y.Doc
  readonly membership: Membership
  readonly presence: DocumentPresence
  /** Returns false if the document has local edits that this client is not allowed to append. */
  mayShare(): boolean
  /** Returns the current date, which is used to expire invitations. */
  dateMs(): number
  addRoster(entries: Uint8Array[], isAllowed: (entry: LogEntry) => boolean): Promise<unknown>
  apply(update: Uint8Array, from: SyncPeer): void
}

type Message =
  | { kind: 'hello' | 'answer'; version: number; isOffline: boolean; stateVector: Uint8Array }
  | { kind: 'update' | 'awareness'; epoch: number; roster: Uint8Array[]; sealed: Uint8Array }

type Use = 'peer' | 'awareness'

interface PeerState {
  /**
   * The version of the peer's roster. Undefined until the peer reports that it has the document
   * open.
   */
  version?: number
  isOffline?: boolean
}

/** Returns false or throws if the message is malformed. */
function isWellFormed(message: Message): boolean {
  return 'stateVector' in message
    ? Number.isInteger(message.version) && Y.decodeStateVector(message.stateVector).size >= 0
    : Number.isInteger(message.epoch) &&
        Array.isArray(message.roster) &&
        [message.sealed, ...message.roster].every((bytes) => bytes instanceof Uint8Array)
}

const EMPTY_UPDATE = Uint8Array.of(0, 0)

export class PeerSync {
  readonly #options: PeerSyncOptions
  readonly #peers = new Map<SyncPeer, PeerState>()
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
    if (this.#isOffline || peer.name === '') {
      this.greet(peer)
    }
  }

  remove(peer: SyncPeer): void {
    this.#peers.delete(peer)
    this.#options.presence.remove((sender) => sender === peer.name)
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
      if (peer.name !== '') {
        this.greet(peer)
      }
    }
  }

  /**
   * Forwards an update or an awareness state. Updates from the edge are not forwarded to other
   * tabs, which have their own sockets. Awareness states are not sent to other tabs either, because
   * a tab could not detect when the sender has crashed.
   */
  async forward(
    kind: 'update' | 'awareness',
    content: Uint8Array,
    origin?: SyncPeer | 'edge',
  ): Promise<void> {
    const isForTabs = kind === 'update' && origin !== 'edge'
    for (const peer of this.#receivers) {
      if (peer !== origin && (peer.name !== '' || isForTabs)) {
        await this.#send(peer, kind, content)
      }
    }
  }

  /** Rejects with a WireError if the message is malformed. */
  async receive(peer: SyncPeer, bytes: Uint8Array): Promise<void> {
    const { doc, presence } = this.#options
    const state = this.#peers.get(peer)
    if (state === undefined || this.#roleOf(peer) === undefined) {
      return
    }

    const message = decodeCbor(bytes)[0] as Message
    if (!unlessThrown(() => isWellFormed(message))) {
      throw new WireError('bad-value')
    }

    if ('stateVector' in message) {
      Object.assign(state, { version: message.version, isOffline: message.isOffline })

      if (message.kind === 'hello') {
        this.greet(peer, 'answer')
      }

      // Send even an empty update, because it carries the roster entries that the peer lacks.
      const update = this.#options.mayShare()
        ? Y.encodeStateAsUpdate(doc, message.stateVector)
        : EMPTY_UPDATE
      await this.#send(peer, 'update', update)

      if (!this.#receivers.includes(peer)) {
        presence.remove((sender) => sender === peer.name)
      }

      return presence.announce()
    }

    if (message.roster.length > 0) {
      await this.#options.addRoster(message.roster, (entry) => this.#mayBring(peer, entry))
    }

    const use = message.kind === 'update' ? 'peer' : 'awareness'
    const content = await this.#open(use, message.epoch, message.sealed)
    if (content === undefined) {
      return
    }

    if ((peer.denied() ?? ~0) & (use === 'peer' ? DENIED.send : DENIED.presence)) {
      return
    }

    if (use === 'peer' && (this.#roleOf(peer) ?? 'read') !== 'read') {
      this.#options.apply(content, peer)
    }

    if (use === 'awareness' && this.#receivers.includes(peer)) {
      presence.receive(peer.name, content)
    }
  }

  async #open(use: Use, epoch: number, sealed: Uint8Array): Promise<Uint8Array | undefined> {
    const { group, epochs, keys } = this.#options.membership
    if (group === undefined) {
      return epochs[epoch]?.open(use, sealed)
    }

    // Only the current keys count, because they are the sender's only proof of membership.
    return use === 'peer' ? keys?.openLive(sealed) : keys?.open(use, sealed)
  }

  async #seal(use: Use, keys: EpochKeys, content: Uint8Array): Promise<Uint8Array> {
    const { group, hasReaders } = this.#options.membership
    if (group === undefined || use === 'awareness') {
      return keys.seal(use, content)
    }

    return group.role === 'write' ? keys.sealLive(content, hasReaders) : NO_BYTES
  }

  #mayBring(peer: SyncPeer, entry: LogEntry): boolean {
    // A deletion erases this device's copy, so it must never be provisional.
    if (entry.kind === 'delete') {
      return false
    }

    // While we are connected, an admin's entry comes from the edge, which refuses those of a
    // removed device. A removal that we took from such a device could not be discarded again.
    if (needsSendRight(entry)) {
      const isOnlySource = this.#isOffline || peer.name === ''
      return isOnlySource && !((peer.denied() ?? ~0) & DENIED.send)
    }

    const invitation = this.#options.membership.roster.signerOf(entry)?.invitation
    if (invitation === undefined || this.#roleOf(peer) === 'admin') {
      return true
    }

    return this.#options.dateMs() <= invitation.atSeconds * 1_000 + INVITATION_LIFETIME_MS
  }

  get #receivers(): SyncPeer[] {
    return [...this.#peers]
      .filter(
        ([{ name }, { version, isOffline }]) =>
          version !== undefined && (name === '' || isOffline || this.#isOffline),
      )
      .map(([peer]) => peer)
  }

  /**
   * The users of a password or of a group are not listed in the roster. Knowing the key is
   * their proof of membership. An invitation has no role until it is used, or its holder could link
   * with the invitation's key, and so take part unlisted and after the expiry.
   */
  #roleOf({ name, id, denied }: SyncPeer) {
    if (denied() === undefined || (this.#isSuspended && name !== '')) {
      return undefined
    }

    const { hasPassword, group, roster } = this.#options.membership
    const slot = roster.find(id)
    return hasPassword || group ? 'write' : slot?.invitation ? undefined : slot?.role
  }

  /**
   * Sends our state vector. The peer replies to a `hello` with its own, so that both sides catch
   * up.
   */
  greet(peer: SyncPeer, kind: 'hello' | 'answer' = 'hello'): void {
    const { doc, membership } = this.#options
    if (this.#roleOf(peer) === undefined) {
      return
    }

    const { version } = membership.roster
    this.#post(peer, {
      kind,
      version,
      isOffline: this.#isOffline,
      stateVector: Y.encodeStateVector(doc),
    })
  }

  /**
   * Sends content along with the roster entries that the peer lacks, which may contain its next key
   * or a removal.
   */
  async #send(peer: SyncPeer, kind: 'update' | 'awareness', content: Uint8Array): Promise<void> {
    const { keys, roster } = this.#options.membership
    const { epoch } = roster
    const state = this.#peers.get(peer)
    if (keys === undefined || state === undefined || this.#roleOf(peer) === undefined) {
      return
    }

    const sealed = await this.#seal(kind === 'update' ? 'peer' : kind, keys, content)
    this.#post(peer, {
      kind,
      epoch,
      sealed,
      roster: roster.entries.slice(state.version).map(encodeLogEntry),
    })

    state.version = Math.max(state.version ?? 0, roster.version)
  }

  #post(peer: SyncPeer, message: Message): void {
    peer.send(encodeCbor([message], 'message'))
  }
}
