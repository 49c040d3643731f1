// A hidden room for the members who are editing a document at the same time. It gives them direct
// links that survive an edge outage, and lets each member see the others' rights.
//
// The core runs the room, which it calls a `Meeting`. This file decides whom we accept there, and
// to whom we keep a link. A `Replica` is this device's copy of the document. Here, a *peer* is
// anybody in the room, and a *member* is a peer that belongs to the document.

import { DOCUMENT_SCOPE } from '../../protocol/core/access/access.ts'
import { parsePeerId } from '../../protocol/core/identity/peer-id-codec.ts'
import type { KnownMember as RoomPeer } from '../../protocol/core/room/client/roster.ts'
import { type Holder, openHolder } from '../connections/index.ts'
import {
  type Endpoint,
  type FeatureHost,
  type Meeting,
  meet,
  nowMs,
  setAlarm,
} from '../core/index.ts'
import { DepartedPeers } from './departed-peers.ts'
import type { Replica } from './replica.ts'

/**
 * Number of members that a joining peer connects to. Those members forward updates to the other
 * members.
 */
const LINKS_MAX = 3

/** Called when a peer arrives, when its rights change, and when it stops counting as present. */
type PeerListener = (endpoint: Endpoint, isPresent: boolean) => void

/** Resolves to a function that leaves the room. */
export async function joinMemberRoom(
  host: FeatureHost,
  replica: Replica,
  name: string,
  onPeerChange: PeerListener,
): Promise<() => void> {
  let room: MemberRoom | undefined

  const holder = await openHolder(host.waypost, {
    changed: (endpoint, state) => {
      if (state === 'failed') {
        room?.reconnectSoon(endpoint)
      }
    },
    // If the client has too many links, this is the one that we give up.
    leastUseful: ([oldest]) => oldest,
  })

  room = new MemberRoom(host, { replica, name, holder, onPeerChange })
  return () => room.leave()
}

interface MemberRoomOptions {
  readonly replica: Replica
  readonly name: string
  /** Keeps our links to other peers open. */
  readonly holder: Holder
  readonly onPeerChange: PeerListener
}

class MemberRoom {
  readonly #options: MemberRoomOptions
  readonly #meeting: Meeting
  /** Everybody in the room, by connection id. */
  readonly #peers = new Map<string, Endpoint>()
  /** Those of `#peers` that are members of the document. We keep links only to them. */
  readonly #members = new Map<string, Endpoint>()
  /** A peer that has left may merely have lost the edge, and then still counts as present. */
  readonly #departed: DepartedPeers

  constructor(host: FeatureHost, options: MemberRoomOptions) {
    const { replica, name, onPeerChange } = options
    this.#options = options
    this.#departed = new DepartedPeers(host, (endpoint) => onPeerChange(endpoint, false))

    this.#meeting = meet(host, `${DOCUMENT_SCOPE}${replica.id}/${name}`, {
      joinTimeoutMs: Number.POSITIVE_INFINITY,
      accept: (peer) => this.#handleArrival(peer),
      joined: () => this.#linkToNewestMembers(),
      memberLeft: (peer) => this.#handleDeparture(peer),
      interrupted: (isInterrupted) => this.#departed.setInterrupted(isInterrupted),
      closed: () => this.#reportAllGone(),
    })
  }

  /** Uses a timer rather than a microtask, so that arriving frames can revive the link first. */
  reconnectSoon(endpoint: Endpoint): void {
    setAlarm(nowMs(), () => {
      if (this.#members.has(endpoint.connectionId)) {
        this.#keepLinkTo(endpoint)
      }
    })
  }

  leave(): void {
    this.#meeting.leave()
    this.#options.holder.close()
  }

  /**
   * Reports a peer that has arrived, or whose rights have changed. Resolves to true if it is a
   * member. Otherwise the meeting ignores its requests for a link.
   */
  async #handleArrival(peer: RoomPeer): Promise<boolean> {
    // Log entries that are still being processed may change the list of members.
    await this.#options.replica.logSync.idle

    // The peer may have left while we waited.
    if (!this.#meeting.has(peer)) {
      return false
    }

    // Report a peer even if it is not in the list of members, because a new member can arrive
    // before the entry that adds it. That list is checked for each message anyway.
    const { id, connectionId } = peer
    this.#peers.set(connectionId, peer)
    this.#departed.delete(connectionId)
    this.#options.onPeerChange(peer, true)

    const isMember = this.#isMember(peer)
    if (isMember) {
      this.#members.set(connectionId, { id, connectionId })
    }

    return isMember
  }

  #handleDeparture(peer: Endpoint): void {
    this.#peers.delete(peer.connectionId)
    this.#members.delete(peer.connectionId)
    this.#departed.add(peer)
  }

  #isMember({ id }: Endpoint): boolean {
    const { roster } = this.#options.replica.membership
    return roster.find(parsePeerId(id)) !== undefined
  }

  #linkToNewestMembers(): void {
    for (const endpoint of [...this.#members.values()].slice(-LINKS_MAX)) {
      this.#keepLinkTo(endpoint)
    }
  }

  #keepLinkTo(endpoint: Endpoint): void {
    this.#options.holder.hold(endpoint, () => this.#meeting.connect(endpoint))
  }

  /**
   * Called when the room has closed. We would no longer learn that a peer's access was revoked, so
   * we stop counting any peer as present. Our updates still reach the others through the edge.
   */
  #reportAllGone(): void {
    for (const endpoint of [...this.#peers.values(), ...this.#departed.values()]) {
      this.#options.onPeerChange(endpoint, false)
    }
  }
}
