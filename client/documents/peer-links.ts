// The transport for peer-sync.ts, which syncs a document without the edge. It uses a
// BroadcastChannel to reach other tabs, and links to reach other members. open-documents.ts creates
// one `PeerLinks` for each open document. All documents share the same links, so each message
// starts with a *tag* that identifies its document.
//
// A link proves only a peer's id. Everything else that we know about the peer comes from the
// *members' room*, which clients join while they have the document open (member-room.ts). Its name
// is derived from the document's key, so a peer in the room of a password-protected document must
// know the password. An edge with logins also reports each peer's rights in that room. A document
// that belongs to one of the application's rooms uses that room instead.

import { concat, equalBytes, utf8 } from '../../protocol/core/base/bytes.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { type ErrorCode, WaypostError } from '../../protocol/core/base/errors.ts'
import { parsePeerId } from '../../protocol/core/identity/peer-id-codec.ts'
import { deriveDocumentKey } from '../../protocol/documents/crypto/keys.ts'
import { type Contact, type Endpoint, type FeatureHost, loadCode } from '../core/index.ts'
import {
  getConnectivity,
  getExtensions,
  getRooms,
  openTabChannel,
  toContact,
} from '../core/internals.ts'
import { OTHER_TABS, type SyncPeer } from './peer-sync.ts'
import type { Replica } from './replica.ts'

/** The members' room is named after the first 22 characters of the tag, which hold 132 bits. */
const ROOM_NAME_LENGTH = 22

/** Rights are expressed as a bit mask of what is denied, so a peer with all rights has 0. */
const ALL_RIGHTS = 0

/** A send fails with one of these codes if the link to the peer is lost. */
const LINK_LOST_CODES: readonly ErrorCode[] = ['peer-unreachable', 'timeout', 'closed']

export class PeerLinks {
  readonly #host: FeatureHost
  readonly #replica: Replica
  /** The peers that we have a link to, by connection id. */
  readonly #peers = new Map<string, SyncPeer>()
  /**
   * Identifies the document in messages and names its room. Both current and removed members can
   * derive it.
   */
  readonly #tag: Uint8Array
  #tabs: BroadcastChannel | undefined
  /** The peers from the members' room that still count as members, by connection id. */
  readonly #members = new Map<string, Endpoint>()
  /** The peers that have missed a message, because their link's queue was full. */
  readonly #peersWithGaps = new WeakSet<SyncPeer>()
  /** Set once we join the members' room. It resolves to the function that leaves it. */
  #joiningRoom: Promise<(() => void) | undefined> | undefined

  /** Resolves to undefined if this client does not have the document's key. */
  static async open(host: FeatureHost, replica: Replica): Promise<PeerLinks | undefined> {
    await replica.log.idle

    if (replica.membership.room !== undefined) {
      const tag = await host.suite.hash.sha256(utf8(replica.id))
      return new PeerLinks(host, replica, tag)
    }

    // A document's keys can be replaced, and each set of keys is an *epoch*. Those of the first
    // epoch are the only ones that every member has, whenever it joined.
    const firstKey = replica.membership.epochs[0]?.readKey
    if (firstKey === undefined) {
      return undefined
    }

    const tag = await deriveDocumentKey(host.suite, firstKey, 'room')
    return new PeerLinks(host, replica, tag)
  }

  private constructor(host: FeatureHost, replica: Replica, tag: Uint8Array) {
    this.#host = host
    this.#replica = replica
    this.#tag = tag

    if (!host.self.isPersistent) {
      return
    }

    const tabs = openTabChannel(`waypost documents ${host.self.id} ${toBase64url(tag)}`)
    if (tabs === undefined) {
      return
    }

    const peer = {
      name: OTHER_TABS,
      id: host.self.bytes,
      deniedRights: () => ALL_RIGHTS,
      send: (message: Uint8Array) => this.#tabs?.postMessage(message),
    }

    tabs.onmessage = ({ data }) => replica.receiveFromPeer(peer, data)
    this.#tabs = tabs
    replica.peers.add(peer)
  }

  updatePeer(endpoint: Endpoint, isConnected: boolean): void {
    const known = this.#peers.get(endpoint.connectionId)
    if (known !== undefined) {
      this.#replica.peers.remove(known)
    }

    this.#peers.delete(endpoint.connectionId)

    if (!isConnected) {
      return
    }

    const peer: SyncPeer = {
      name: endpoint.connectionId,
      id: parsePeerId(endpoint.id),
      deniedRights: () => this.#findDeniedRights(endpoint),
      contact: () => this.#describePeer(endpoint),
      send: (message) => void this.#send(endpoint, peer, message),
    }

    this.#peers.set(endpoint.connectionId, peer)
    this.#replica.peers.add(peer)
    this.updateRoomMembers()
  }

  /**
   * Later edits may depend on one that a full queue has refused. So once the queue has room again,
   * we greet the peer, which makes both sides compare their states, as they do on a new link.
   */
  async #send(endpoint: Endpoint, peer: SyncPeer, message: Uint8Array): Promise<void> {
    try {
      await this.#host.peers.send(endpoint, concat([this.#tag, message]))
    } catch (error) {
      const code = error instanceof WaypostError ? error.code : undefined
      if (code === 'queue-full') {
        this.#peersWithGaps.add(peer)
      }

      if (code === undefined || !LINK_LOST_CODES.includes(code)) {
        this.#host.report.failure('sending to a peer')(error)
      }

      return
    }

    if (this.#peersWithGaps.delete(peer)) {
      this.#replica.peers.greet(peer)
    }
  }

  /** Follows the linked members of the application's room, if this is that room's document. */
  updateRoomMembers(): void {
    if (this.#replica.membership.room === undefined) {
      return
    }

    const linked = this.#roomMembers.filter(({ connectionId }) => this.#peers.has(connectionId))
    for (const member of this.#members.values()) {
      if (!linked.some(({ connectionId }) => connectionId === member.connectionId)) {
        this.#updateMember(member, { isMember: false })
      }
    }

    for (const member of linked) {
      if (!this.#members.has(member.connectionId)) {
        this.#updateMember(member, { isMember: true })
      }
    }
  }

  /**
   * The members of the application's room, if we have joined it with this document's password.
   * Members who do not know that password could use our messages to test guesses.
   */
  get #roomMembers(): readonly Endpoint[] {
    const { room } = this.#replica.membership
    const joined = room && getRooms(this.#host).get(room.name)
    return joined !== undefined && joined.password === room?.password ? joined.members : []
  }

  /**
   * Describes a peer for the application. The application's room knows the peer's user id. The
   * members' room does not, so we then use what this device has looked up, if anything.
   */
  #describePeer({ id, connectionId }: Endpoint): Contact {
    const member = this.#roomMembers.find((other) => other.connectionId === connectionId)
    return member?.id === id
      ? toContact(member)
      : { id, userId: getExtensions(this.#host).userOfKey?.(id) }
  }

  /** Returns the rights that a peer lacks, or undefined if we must not sync with it at all. */
  #findDeniedRights({ id, connectionId }: Endpoint): number | undefined {
    if (this.#replica.membership.room !== undefined) {
      const current = this.#roomMembers.find((member) => member.connectionId === connectionId)
      return current?.id === id ? (current.access?.denied ?? ALL_RIGHTS) : undefined
    }

    const member = this.#members.get(connectionId)
    if (member?.id === id) {
      return member.access?.denied ?? ALL_RIGHTS
    }

    // The peer is not in the members' room. If the document has a password, any message would let
    // it test guesses. If the edge has logins, only that room could tell us its rights. In all
    // other cases, the document's own list of members is the only protection that it needs.
    const needsRoom = this.#replica.membership.hasPassword || this.#host.edge.checksAccess
    return needsRoom ? undefined : ALL_RIGHTS
  }

  /**
   * Called when a peer enters the members' room, its rights change, or it stops counting as a
   * member.
   */
  #updateMember(endpoint: Endpoint, { isMember }: { isMember: boolean }): void {
    const { connectionId } = endpoint
    if (!isMember) {
      this.#members.delete(connectionId)
      this.#replica.presenceSync.closeRoute(connectionId)
      return
    }

    this.#members.set(connectionId, endpoint)

    // Restart the exchange, because we have ignored the peer's messages so far.
    const peer = this.#peers.get(connectionId)
    if (peer !== undefined) {
      this.#replica.peers.greet(peer)
    }
  }

  receive(from: Endpoint, bytes: Uint8Array): void {
    const peer = this.#peers.get(from.connectionId)
    if (peer !== undefined && equalBytes(bytes.subarray(0, this.#tag.length), this.#tag)) {
      this.#replica.receiveFromPeer(peer, bytes.subarray(this.#tag.length))
    }
  }

  /** Joins the members' room once another client has the document open. */
  joinRoomIfShared(): void {
    const { otherClientCount, membership } = this.#replica
    const isAlone = otherClientCount === 0
    if (isAlone || membership.room !== undefined || !getConnectivity(this.#host).canConnect) {
      return
    }

    this.#joiningRoom ??= loadCode(() => import('./member-room.ts'))
      .then((code) =>
        code.joinMemberRoom(
          this.#host,
          this.#replica,
          toBase64url(this.#tag).slice(0, ROOM_NAME_LENGTH),
          (endpoint, isMember) => this.#updateMember(endpoint, { isMember }),
        ),
      )
      // The module failed to load. Updates still go through the edge, and the next change retries
      // the import.
      .catch((error) => {
        this.#joiningRoom = undefined
        return this.#host.report.failure("joining the members' room")(error)
      })
  }

  close(): void {
    this.#tabs?.close()
    // A reply may still be waiting for its encryption, and a closed channel would throw.
    this.#tabs = undefined
    void this.#joiningRoom?.then((leave) => leave?.())
  }
}
