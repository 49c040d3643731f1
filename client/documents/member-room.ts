// A hidden room for the members who are editing a document at the same time. It gives them direct
// links that survive an edge outage, and lets each member see the others' rights.
//
// The core runs the room, which it calls a `Meeting`. This file decides whom we accept there, and
// to whom we keep a link. A `Replica` is this device's copy of the document.

import { DOCUMENT_SCOPE } from '../../protocol/core/access/access.ts'
import { parsePeerId } from '../../protocol/core/identity/peer-id-codec.ts'
import type { KnownMember } from '../../protocol/core/room/client/roster.ts'
import { openHolder } from '../connections/index.ts'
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

/** Keeps our links to other peers open. */
type LinkHolder = Awaited<ReturnType<typeof openHolder>>

/** Resolves to a function that leaves the room. */
export async function joinMemberRoom(
  host: FeatureHost,
  replica: Replica,
  name: string,
  onPeerChange: PeerListener,
): Promise<() => void> {
  // `changed` may use `room` before its declaration, because the holder has no links yet.
  const holder = await openHolder(host.waypost, {
    changed: (endpoint, state) => {
      if (state === 'failed') {
        room.reconnectSoon(endpoint)
      }
    },
    // If the client has too many links, this is the one that we give up.
    leastUseful: ([oldest]) => oldest,
  })

  const room: MemberRoom = new MemberRoom(host, { replica, name, holder, onPeerChange })
  return () => room.leave()
}

interface MemberRoomOptions {
  readonly replica: Replica
  readonly name: string
  readonly holder: LinkHolder
  readonly onPeerChange: PeerListener
}

class MemberRoom {
  readonly #options: MemberRoomOptions
  readonly #meeting: Meeting
  /** The peers in the room that are members of the document, by connection id. */
  readonly #members = new Map<string, Endpoint>()
  readonly #departed: DepartedPeers

  constructor(host: FeatureHost, options: MemberRoomOptions) {
    const { replica, name, onPeerChange } = options
    this.#options = options
    this.#departed = new DepartedPeers(host, (endpoint) => onPeerChange(endpoint, false))

    this.#meeting = meet(host, `${DOCUMENT_SCOPE}${replica.id}/${name}`, {
      joinTimeoutMs: Number.POSITIVE_INFINITY,
      accept: (peer) => this.#accept(peer),
      joined: () => this.#linkToNewestMembers(),
      memberLeft: (endpoint) => {
        this.#members.delete(endpoint.connectionId)
        this.#departed.add(endpoint)
      },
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

  /** Resolves to true if the peer is a member of the document. */
  async #accept(peer: KnownMember): Promise<boolean> {
    const { replica, onPeerChange } = this.#options
    const { membership, log } = replica

    // Log entries that are still being processed may change the list of members.
    await log.idle

    // The peer may have left while we waited.
    if (!this.#meeting.has(peer)) {
      return false
    }

    // Report a peer even if it is not in the list of members, because a new member can arrive
    // before the entry that adds it. That list is checked for each message anyway.
    const { id, connectionId } = peer
    this.#departed.delete(connectionId)
    onPeerChange(peer, true)

    // The users of a password-protected document are not listed individually.
    const isMember = membership.hasPassword || membership.roster.find(parsePeerId(id)) !== undefined
    if (isMember) {
      this.#members.set(connectionId, { id, connectionId })
    }

    return isMember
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
    for (const endpoint of [...this.#members.values(), ...this.#departed.values()]) {
      this.#options.onPeerChange(endpoint, false)
    }
  }
}
