// Decides which members of a room the application gets to see, and tells the room's other parts
// when a member arrives, departs, or loses its connection.
//
// A member is one running client, such as a browser tab. A *guest* is a member that has joined only
// to reach somebody, and has neither presence nor the room's key.

import {
  type Departure,
  type KnownMember,
  lacks,
} from '../../../protocol/core/room/client/roster.ts'
import { isGuest } from '../../../protocol/core/room/key/credentials.ts'
import type { MembershipInput } from '../../../protocol/core/room/membership/machine.ts'
import { DENIED } from '../../../protocol/core/wire/frame-registry.ts'
import type { Fields, HandleState, RoomPeer } from '../api.ts'
import type { Endpoint } from '../base/endpoint.ts'
import type { Channels } from '../channels/channels.ts'
import type { ClientFeatures } from '../client-features.ts'
import type { ActiveRoom } from './active-room.ts'
import type { ClientServices } from './client-services.ts'
import type { DeferredKeySession } from './deferred-key-session.ts'
import type { HostTracker } from './host-tracker.ts'
import type { MemberList } from './member-list.ts'
import type { MessageDelivery } from './message-delivery.ts'
import type { MessageReceiver } from './message-receiver.ts'
import type { SealedFrames } from './sealed-frames.ts'

/**
 * - `visible`: the application sees the member.
 * - `blocked`: the application has blocked the member, which still shares the room's key.
 * - `excluded`: the member is hidden, and does not get the room's key. Either a feature keeps it
 *   out, or it is an *impostor*, whose identity does not belong to the user that the edge names.
 */
type Standing = 'visible' | 'blocked' | 'excluded'

interface TrackingClient extends ClientServices {
  readonly features: ClientFeatures | undefined
}

/** The parts of a room (room-view.ts) that need to know its members. */
interface TrackedRoom {
  readonly name: string
  readonly state: HandleState
  /** Its `members` are all that the edge lists, whatever their standing. */
  readonly activeRoom: ActiveRoom
  /** Only the visible members. */
  readonly members: MemberList
  readonly hostTracker: HostTracker
  readonly keys: DeferredKeySession
  readonly frames: SealedFrames
  readonly delivery: MessageDelivery
  readonly receiver: MessageReceiver
  readonly channels: Channels<RoomPeer<Fields>>
  /** Feeds the membership machine, which emits the application's `join`, `update` and `leave`. */
  dispatch(input: MembershipInput<never>): void
}

export class MemberTracker {
  /** The members that may hold the room's key. */
  readonly #keyHolders = new WeakSet<KnownMember>()
  readonly #room: TrackedRoom
  readonly #client: TrackingClient
  #isExcludedByFeature: ((endpoint: Endpoint) => boolean) | undefined

  constructor(room: TrackedRoom, client: TrackingClient) {
    this.#room = room
    this.#client = client
  }

  // ---- who is visible ---------------------------------------------------------------------------

  standingOf(endpoint: Endpoint): Standing {
    if (endpoint.access?.isImpostor || this.#isExcludedByFeature?.(endpoint)) {
      return 'excluded'
    }

    return this.#client.links.blocked.has(endpoint.id) ? 'blocked' : 'visible'
  }

  isKeyHolder(member: KnownMember): boolean {
    return this.#keyHolders.has(member)
  }

  /** Lets a feature keep certain members out of the room. */
  exclude(isExcluded: (endpoint: Endpoint) => boolean): void {
    this.#isExcludedByFeature = isExcluded
    this.refilter()
  }

  /** Call this when the standing of any member may have changed. */
  refilter(): void {
    const { name, activeRoom, members, delivery } = this.#room

    for (const member of activeRoom.members) {
      const standing = this.standingOf(member)
      if (standing === 'excluded') {
        this.#client.links.findByEndpoint(member)?.withdraw(name)
        this.onDeparted(member, 'revoked')
      } else if (standing === 'blocked') {
        delivery.setBlocked(member, true)
        this.#removeVisible(member, 'revoked')
      } else if (!members.isCurrent(member.connectionId)) {
        this.onArrived(member)
      }
    }
  }

  // ---- arriving and departing -------------------------------------------------------------------

  onArrived(member: KnownMember): void {
    const { name, state, hostTracker, delivery, receiver } = this.#room

    // The application finds impostors in `room.unapproved`, so each arrival and departure may
    // change that list.
    this.#client.features?.updateUnapproved(name, member)

    // A member has no link if a malicious edge has given it another peer's connection id.
    const standing = this.standingOf(member)
    if (
      state === 'closed' ||
      standing === 'excluded' ||
      !this.#client.links.findByEndpoint(member)
    ) {
      return
    }

    if (!isGuest(member)) {
      hostTracker.onMemberChanged(member)
    }

    const isBlocked = standing === 'blocked'
    delivery.setBlocked(member, isBlocked)

    if (isBlocked) {
      receiver.forget(member, { isBlocked }) // Stop waiting for its missing messages.
      return this.#addKeyHolder(member)
    }

    // Some of our earlier messages may be waiting for a key, and the newcomer must not be able to
    // read them. So `delivery` hears of the member first, and can withdraw those messages.
    delivery.addMember(member)
    this.#addKeyHolder(member)
    this.#addVisible(member)
  }

  #addKeyHolder(member: KnownMember): void {
    if (!isGuest(member) && !this.isKeyHolder(member)) {
      this.#keyHolders.add(member)
      this.#room.keys.onMemberChanged(member)
    }
  }

  #addVisible(member: KnownMember): void {
    const room = this.#room
    const { id: peerId, connectionId } = member

    // The member may have left and come back before we have emitted all events of its last visit.
    // Those events read its old entry, so `rejoining` makes the membership machine emit them before
    // we replace the entry. For a new member, it does nothing.
    room.dispatch({ kind: 'rejoining', member: connectionId })
    room.members.add(member)
    room.dispatch({
      kind: 'arrived',
      member: connectionId,
      peer: peerId,
      userId: member.access?.userId,
      isReachable: room.members.isReachable(member),
      hasPresence: !isGuest(member) && !lacks(member, DENIED.presence),
    })

    this.#readPublishedPresence(member)
    this.#client.features?.membersChanged()
  }

  onDeparted(member: KnownMember, departure: Departure): void {
    const { name, hostTracker, keys, delivery } = this.#room
    this.#client.features?.updateUnapproved(name, member)
    hostTracker.onMemberLeft(member)

    // Whoever leaves with the room's key may make a new key necessary. A guest is reported too,
    // because it may still have the key from an earlier join as a full member.
    const wasKeyHolder = this.#keyHolders.delete(member)
    if (wasKeyHolder || isGuest(member)) {
      keys.onMemberLeft(member, departure)
    }

    delivery.setBlocked(member, false) // It no longer counts as a blocked member of this room.
    this.#removeVisible(member, departure)
  }

  #removeVisible(member: KnownMember, departure: Departure): void {
    const room = this.#room
    const { connectionId } = member
    room.delivery.removeMember(member, departure)

    if (room.members.isCurrent(connectionId)) {
      room.channels.endpointLeft(member)
      room.dispatch({ kind: 'departed', member: connectionId, isDeliberate: departure === 'left' })
      this.#client.features?.membersChanged()
    }
  }

  // ---- changes of a member ----------------------------------------------------------------------

  /** The edge reports new rights or a new presence for the member. */
  onEntryChanged(member: KnownMember): void {
    this.#updateIfOutdated(member.connectionId)
    this.#readPublishedPresence(member)
  }

  /** The member has lost or regained its socket. */
  onSocketChanged(member: KnownMember): void {
    if (this.isKeyHolder(member)) {
      this.#room.hostTracker.onMemberChanged(member)
      this.#room.keys.onMemberChanged(member)
    }

    this.linkChanged(member.connectionId)
  }

  /** Called when we may have gained or lost our last way to reach the member. */
  linkChanged(connectionId: string): void {
    const { members } = this.#room
    const entry = members.entryOf(connectionId)
    if (entry !== undefined) {
      const isReachable = members.isReachable(entry.member)
      this.#room.dispatch({ kind: 'reachChanged', member: connectionId, isReachable })
      this.pathChanged(connectionId)
    }
  }

  /**
   * Called when the route to a member has changed. A member also loses its route just before it
   * leaves, and that should not cause an `update` event, so we check only after a microtask.
   */
  pathChanged(connectionId: string): void {
    queueMicrotask(() => this.#updateIfOutdated(connectionId))
  }

  #updateIfOutdated(connectionId: string): void {
    if (this.#room.members.isOutdated(connectionId)) {
      this.#room.dispatch({ kind: 'detailsChanged', member: connectionId })
    }
  }

  /** A member publishes its encrypted presence as its `metadata` at the edge. */
  #readPublishedPresence(member: KnownMember): void {
    if (member.metadata.length > 0 && this.#room.members.isCurrent(member.connectionId)) {
      void this.#room.frames.openPresence(member)
    }
  }
}
