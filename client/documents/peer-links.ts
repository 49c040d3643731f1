// The transport over which an open document syncs without the edge (peer-sync.ts). It reaches other
// tabs through a BroadcastChannel, and other clients through their links.
//
// All documents share the same links, so each message starts with a *tag* that identifies its
// document. A *replica* is this client's open copy of the document.

import { concat, equalBytes, utf8 } from '../../protocol/core/base/bytes.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { type ErrorCode, WaypostError } from '../../protocol/core/base/errors.ts'
import { parsePeerId } from '../../protocol/core/identity/peer-id-codec.ts'
import { deriveDocumentKey } from '../../protocol/documents/crypto/derive-key.ts'
import type { Endpoint, FeatureHost } from '../core/index.ts'
import { openTabChannel } from '../core/internals.ts'
import { ApplicationRoomDirectory } from './application-room-directory.ts'
import { HiddenRoomDirectory } from './hidden-room-directory.ts'
import type { DirectoryListener, PeerDirectory } from './peer-directory.ts'
import type { Replica } from './replica.ts'
import { NOTHING_DENIED, OTHER_TABS, type SyncPeer } from './sync-peer.ts'

/** The hidden room is named after the first 22 characters of the tag, which hold 132 bits. */
const ROOM_NAME_LENGTH = 22

/** A send fails with one of these codes if the link to the peer is lost. */
const LINK_LOST_CODES: readonly ErrorCode[] = ['peer-unreachable', 'timeout', 'closed']

export class PeerLinks {
  readonly #host: FeatureHost
  readonly #replica: Replica
  readonly #tag: Uint8Array
  /** Knows which peers we may sync with, and their rights. */
  readonly #directory: PeerDirectory
  /** The peers that we have a link to, by connection id. */
  readonly #peers = new Map<string, SyncPeer>()
  /** The peers that have missed a message, because their link's queue was full. */
  readonly #peersWithGaps = new WeakSet<SyncPeer>()
  #tabChannel: BroadcastChannel | undefined

  /** Resolves to undefined if this client does not have the document's key. */
  static async open(host: FeatureHost, replica: Replica): Promise<PeerLinks | undefined> {
    // The replica may still be decrypting its keys.
    await replica.logSync.idle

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
    this.#directory = this.#createDirectory()

    // Only an identity that is stored on the device can be in use in other tabs too.
    if (host.self.isPersistent) {
      this.#connectOtherTabs()
    }
  }

  /** Call this when a link opens or closes. */
  updatePeer(endpoint: Endpoint, isConnected: boolean): void {
    const previous = this.#peers.get(endpoint.connectionId)
    if (previous !== undefined) {
      this.#replica.peers.remove(previous)
      this.#peers.delete(endpoint.connectionId)
    }

    if (!isConnected) {
      return
    }

    const peer: SyncPeer = {
      name: endpoint.connectionId,
      id: parsePeerId(endpoint.id),
      deniedRights: () => this.#directory.findRights(endpoint)?.denied,
      contact: () => this.#directory.describe(endpoint),
      send: (message) => void this.#send(endpoint, peer, message),
    }

    this.#peers.set(endpoint.connectionId, peer)
    this.#replica.peers.add(peer)
    this.#directory.refresh?.()
  }

  /** Call this when peers enter or leave one of the application's rooms. */
  updateRoomMembers(): void {
    this.#directory.refresh?.()
  }

  /** Joins the document's hidden room, if it needs one and another client has it open. */
  joinRoomIfShared(): void {
    this.#directory.joinIfNeeded?.()
  }

  /** Handles a message from a link, unless it belongs to another document. */
  receive(from: Endpoint, bytes: Uint8Array): void {
    const peer = this.#peers.get(from.connectionId)
    if (peer !== undefined && equalBytes(bytes.subarray(0, this.#tag.length), this.#tag)) {
      this.#replica.receiveFromPeer(peer, bytes.subarray(this.#tag.length))
    }
  }

  close(): void {
    this.#tabChannel?.close()
    // A reply may still be waiting for its encryption, and a closed channel would throw.
    this.#tabChannel = undefined
    this.#directory.close?.()
  }

  /** A document uses the application's room that it belongs to, or else a hidden one of its own. */
  #createDirectory(): PeerDirectory {
    const host = this.#host
    const replica = this.#replica
    const listener: DirectoryListener = {
      onPresent: (connectionId) => this.#restartSync(connectionId),
      onGone: (connectionId) => replica.presenceSync.forgetRoute(connectionId),
    }

    const { room } = replica.membership
    if (room !== undefined) {
      const isLinked = (connectionId: string) => this.#peers.has(connectionId)
      return new ApplicationRoomDirectory({ host, room, isLinked, ...listener })
    }

    const roomName = toBase64url(this.#tag).slice(0, ROOM_NAME_LENGTH)
    return new HiddenRoomDirectory({ host, replica, roomName, ...listener })
  }

  #connectOtherTabs(): void {
    const { self } = this.#host
    const channel = openTabChannel(`waypost documents ${self.id} ${toBase64url(this.#tag)}`)
    if (channel === undefined) {
      return
    }

    const peer: SyncPeer = {
      name: OTHER_TABS,
      id: self.bytes,
      deniedRights: () => NOTHING_DENIED,
      send: (message) => this.#tabChannel?.postMessage(message),
    }

    channel.onmessage = ({ data }) => this.#replica.receiveFromPeer(peer, data)
    this.#tabChannel = channel
    this.#replica.peers.add(peer)
  }

  /** We ignore a peer until the directory knows it, so both sides then compare their states. */
  #restartSync(connectionId: string): void {
    const peer = this.#peers.get(connectionId)
    if (peer !== undefined) {
      this.#replica.peers.greet(peer)
    }
  }

  /** Sends a message over a link. A lost link is no error, because the next one starts afresh. */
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

    // The queue accepts messages again. Later edits may depend on the one that the peer has missed,
    // so we make both sides compare their states.
    if (this.#peersWithGaps.delete(peer)) {
      this.#replica.peers.greet(peer)
    }
  }
}
