// Carries the messages of peer-sync.ts: to other tabs by BroadcastChannel, and to members by links.
//
// A link only proves a peer's id. What else we know of the peer comes from the members' room (member-room.ts). Its name is derived from the
// document's key, so a peer that is there knows the password, and a closed edge states its rights there.

import { equalBytes } from '../../protocol/core/base/bytes.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { concat } from '../../protocol/core/crypto/suite.ts'
import { parsePeerId } from '../../protocol/core/identity/peer-id.ts'
import { deriveDocumentKey } from '../../protocol/documents/crypto/keys.ts'
import { type Endpoint, type FeatureHost, hostOf, type Waypost } from '../core/index.ts'
import type { SyncPeer } from './peer-sync.ts'
import type { Replica } from './replica.ts'

export class PeerLinks {
  readonly #waypost: Waypost
  readonly #host: FeatureHost
  readonly #replica: Replica
  /** By connection id. */
  readonly #peers = new Map<string, SyncPeer>()
  /** Names the document in messages and in its room. Present and removed members can derive it. */
  readonly #tag: Uint8Array
  readonly #tabs: BroadcastChannel | undefined
  /** By connection id: the tabs that the members' room has shown, and that still count as members. */
  readonly #members = new Map<string, Endpoint>()
  #leaveRoom: Promise<(() => void) | undefined> | undefined

  /** Resolves to undefined if this client has no key. */
  static async open(waypost: Waypost, replica: Replica): Promise<PeerLinks | undefined> {
    await replica.log.idle
    const firstKey = replica.membership.epochs[0]?.readKey
    const { suite } = hostOf(waypost, 'documents')
    return firstKey && new PeerLinks(waypost, replica, await deriveDocumentKey(suite, firstKey, 'room'))
  }

  private constructor(waypost: Waypost, replica: Replica, tag: Uint8Array) {
    const host = hostOf(waypost, 'documents')
    this.#waypost = waypost
    this.#host = host
    this.#replica = replica
    this.#tag = tag
    if (!host.isPersistent) return
    const tabs = new BroadcastChannel(`waypost documents ${host.self.id} ${toBase64url(tag)}`)
    const peer = {
      name: '',
      id: host.self.bytes,
      denied: () => 0,
      send: (message: Uint8Array) => tabs.postMessage(message),
    }
    tabs.onmessage = ({ data }) => replica.receiveFromPeer(peer, data)
    this.#tabs = tabs
    replica.peers.add(peer)
  }

  peerChanged(tab: Endpoint, isConnected: boolean): void {
    const known = this.#peers.get(tab.connectionId)
    if (known !== undefined) this.#replica.peers.remove(known)
    this.#peers.delete(tab.connectionId)
    if (!isConnected) return
    // The log at the edge has every edit too, and the peers compare their states when they are linked again.
    const send = (message: Uint8Array) =>
      void this.#host.send(tab, concat([this.#tag, message])).catch(() => {})
    const peer = { name: tab.connectionId, id: parsePeerId(tab.id), denied: () => this.#deniedTo(tab), send }
    this.#peers.set(tab.connectionId, peer)
    this.#replica.peers.add(peer)
  }

  #deniedTo({ id, connectionId }: Endpoint): number | undefined {
    const member = this.#members.get(connectionId)
    if (member?.id === id) return member.access?.denied ?? 0
    // Any message would let a stranger test guesses of the password. On an open edge, the roster alone decides about other documents.
    return this.#replica.membership.hasPassword || this.#host.links.isEdgeClosed ? undefined : 0
  }

  /** The tab has entered the members' room, has other rights now, or no longer counts as a member. */
  #memberChanged(tab: Endpoint, isMember: boolean): void {
    const peer = this.#peers.get(tab.connectionId)
    if (isMember) this.#members.set(tab.connectionId, tab)
    else this.#members.delete(tab.connectionId)
    if (!isMember) this.#replica.presence.remove((sender) => sender === tab.connectionId)
    // We have ignored what it sent so far.
    else if (peer !== undefined) this.#replica.peers.greet(peer)
  }

  receive(from: Endpoint, bytes: Uint8Array): void {
    const peer = this.#peers.get(from.connectionId)
    if (peer !== undefined && equalBytes(bytes.subarray(0, this.#tag.length), this.#tag))
      this.#replica.receiveFromPeer(peer, bytes.subarray(this.#tag.length))
  }

  /** Joins the room once another client has the document open. */
  meetOthers(): void {
    if (this.#replica.others === 0 || !this.#host.links.canConnect) return
    this.#leaveRoom ??= import('./member-room.ts')
      .then((code) =>
        code.joinMemberRoom(
          this.#waypost,
          this.#replica,
          toBase64url(this.#tag).slice(0, 22),
          (tab, isMember) => this.#memberChanged(tab, isMember),
        ),
      )
      // The code did not load. Updates go through the edge, and the next change imports it again.
      .catch(() => {
        this.#leaveRoom = undefined
        return undefined
      })
  }

  close(): void {
    this.#tabs?.close()
    void this.#leaveRoom?.then((leave) => leave?.())
  }
}
