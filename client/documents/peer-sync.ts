// Syncs a document without the edge: with the other tabs of this identity, and with linked members while either side has lost the edge.
// Two peers exchange Yjs state vectors, send what the other lacks, and then pass on each update.
//
// The receiver applies the rules of the edge, because the sender may be a modified client: an update needs a writer's role and the right
// `send`, and awareness needs the right `presence`. A roster entry needs what the edge asks of the socket that
// brings it. Strangers get no message at all. peer-links.ts decides who is one.

import * as Y from 'yjs'
import { WireError } from '../../protocol/core/base/bytes.ts'
import { decodeCbor, encodeCbor } from '../../protocol/core/base/cbor.ts'
import { DENIED } from '../../protocol/core/wire/frame-registry.ts'
import { encodeLogEntry, type LogEntry } from '../../protocol/documents/entry.ts'
import { INVITATION_LIFETIME_MS } from '../../protocol/documents/limits.ts'
import type { Membership } from './membership.ts'
import type { DocumentPresence } from './presence.ts'
import { attempt } from './updates.ts'

export interface SyncPeer {
  /** The connection id. All other tabs together are one peer, with an empty name. */
  readonly name: string
  /** The bytes of the PeerId, which the link has proven. */
  readonly id: Uint8Array
  /** Returns the rights that the peer lacks, as bits of `DENIED`, or undefined while it is a stranger. */
  denied(): number | undefined
  send(message: Uint8Array): void
}

export interface PeerSyncOptions {
  readonly doc: Y.Doc
  readonly membership: Membership
  readonly presence: DocumentPresence
  /** Returns false if the document has own edits that this client may not append. */
  mayShare(): boolean
  /** Returns the date, by which invitations expire. */
  dateMs(): number
  addRoster(entries: Uint8Array[], isAllowed: (entry: LogEntry) => boolean): Promise<unknown>
  apply(update: Uint8Array, from: SyncPeer): void
}

type Message =
  | { kind: 'hello' | 'answer'; version: number; isAway: boolean; stateVector: Uint8Array }
  | { kind: 'update' | 'awareness'; epoch: number; roster: Uint8Array[]; sealed: Uint8Array }

interface PeerState {
  /** Of the peer's roster. Undefined until the peer has said that it has the document open. */
  version?: number
  isAway?: boolean
}

/** May throw in place of returning false. */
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
  #isAway = false

  constructor(options: PeerSyncOptions) {
    this.#options = options
  }

  /** True if an update has a receiver. */
  get isActive(): boolean {
    return this.#receivers.length > 0
  }

  add(peer: SyncPeer): void {
    this.#peers.set(peer, {})
    if (this.#isAway || peer.name === '') this.greet(peer)
  }

  remove(peer: SyncPeer): void {
    this.#peers.delete(peer)
    this.#options.presence.remove((sender) => sender === peer.name)
  }

  setAway(isAway: boolean): void {
    if (this.#isAway === isAway) return
    this.#isAway = isAway
    for (const peer of this.#peers.keys()) if (peer.name !== '') this.greet(peer)
  }

  /** Each tab has its own socket, so tabs get no updates from the edge. They get no awareness, because no event says that a tab has died. */
  async forward(
    kind: 'update' | 'awareness',
    content: Uint8Array,
    origin?: SyncPeer | 'edge',
  ): Promise<void> {
    const isForTabs = kind === 'update' && origin !== 'edge'
    for (const peer of this.#receivers)
      if (peer !== origin && (peer.name !== '' || isForTabs)) await this.#send(peer, kind, content)
  }

  /** Rejects with a WireError if the message is malformed. */
  async receive(peer: SyncPeer, bytes: Uint8Array): Promise<void> {
    const { doc, membership, presence } = this.#options
    const state = this.#peers.get(peer)
    if (state === undefined || this.#roleOf(peer) === undefined) return
    const message = decodeCbor(bytes)[0] as Message
    if (!attempt(() => isWellFormed(message))) throw new WireError('bad-value')
    if ('stateVector' in message) {
      Object.assign(state, { version: message.version, isAway: message.isAway })
      if (message.kind === 'hello') this.greet(peer, 'answer')
      // Even an empty update brings the roster entries that the peer lacks.
      const update = this.#options.mayShare() ? Y.encodeStateAsUpdate(doc, message.stateVector) : EMPTY_UPDATE
      await this.#send(peer, 'update', update)
      if (!this.#receivers.includes(peer)) presence.remove((sender) => sender === peer.name)
      return presence.announce()
    }
    if (message.roster.length > 0)
      await this.#options.addRoster(message.roster, (entry) => this.#mayBring(peer, entry))
    const use = message.kind === 'update' ? 'peer' : 'awareness'
    const content = await membership.epochs[message.epoch]?.open(use, message.sealed)
    if (content === undefined) return
    if ((peer.denied() ?? ~0) & (use === 'peer' ? DENIED.send : DENIED.presence)) return
    if (use === 'peer' && (this.#roleOf(peer) ?? 'read') !== 'read') this.#options.apply(content, peer)
    if (use === 'awareness' && this.#receivers.includes(peer)) presence.receive(peer.name, content)
  }

  #mayBring(peer: SyncPeer, entry: LogEntry): boolean {
    if (entry.kind === 'invite') return !((peer.denied() ?? ~0) & DENIED.send)
    const invitation = this.#options.membership.roster.signerOf(entry)?.invitation
    if (invitation === undefined || this.#roleOf(peer) === 'admin') return true
    return this.#options.dateMs() <= invitation.atSeconds * 1_000 + INVITATION_LIFETIME_MS
  }

  get #receivers(): SyncPeer[] {
    return [...this.#peers]
      .filter(
        ([{ name }, { version, isAway }]) => version !== undefined && (name === '' || isAway || this.#isAway),
      )
      .map(([peer]) => peer)
  }

  /** The users of a password are not in the roster. Their key proves them. */
  #roleOf({ id, denied }: SyncPeer) {
    if (denied() === undefined) return undefined
    const { hasPassword, roster } = this.#options.membership
    return hasPassword ? 'write' : roster.find(id)?.role
  }

  /** A `hello` makes both sides compare their states. */
  greet(peer: SyncPeer, kind: 'hello' | 'answer' = 'hello'): void {
    const { doc, membership } = this.#options
    if (this.#roleOf(peer) === undefined) return
    const { version } = membership.roster
    this.#post(peer, { kind, version, isAway: this.#isAway, stateVector: Y.encodeStateVector(doc) })
  }

  /** The peer also gets the roster entries that it lacks. They may hold its next key, or a removal. */
  async #send(peer: SyncPeer, kind: 'update' | 'awareness', content: Uint8Array): Promise<void> {
    const { keys, roster } = this.#options.membership
    const { epoch } = roster
    const state = this.#peers.get(peer)
    if (keys === undefined || state === undefined || this.#roleOf(peer) === undefined) return
    const sealed = await keys.seal(kind === 'update' ? 'peer' : kind, content)
    this.#post(peer, { kind, epoch, sealed, roster: roster.entries.slice(state.version).map(encodeLogEntry) })
    state.version = Math.max(state.version ?? 0, roster.version)
  }

  #post(peer: SyncPeer, message: Message): void {
    peer.send(encodeCbor([message], 'message'))
  }
}
