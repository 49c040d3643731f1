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
import type { MembershipInput } from '../../../protocol/core/room/membership/machine.ts'
import { DENIED } from '../../../protocol/core/wire/frame-registry.ts'
import type { Fields, HandleState, RoomPeer } from '../api.ts'
import type { Endpoint } from '../base/endpoint.ts'
import type { Channels } from '../channels/channels.ts'
import type { ClientFeatures } from '../client-features.ts'
import type { ActiveRoom } from './active-room.ts'
import type { ClientServices } from './client-services.ts'
import type { HostTracker } from './host-tracker.ts'
import type { MemberList } from './member-list.ts'
import type { RoomTransport } from './room-transport.ts'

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
  readonly transport: RoomTransport
  readonly channels: Channels<RoomPeer<Fields>>
  /** Feeds the membership machine, which emits the application's `join`, `update` and `leave`. */
  dispatch(input: MembershipInput<never>): void
}

export class MemberTracker {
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

  /** Lets a feature keep certain members out of the room. */
  exclude(isExcluded: (endpoint: Endpoint) => boolean): void {
    this.#isExcludedByFeature = isExcluded
    this.refilter()
  }

  /** Call this when the standing of any member may have changed. */
  refilter(): void {
    const { name, activeRoom, members, transport } = this.#room

    for (const member of activeRoom.members) {
      const standing = this.standingOf(member)
      if (standing === 'excluded') {
        this.#client.links.findByEndpoint(member)?.withdraw(name)
        this.onDeparted(member, 'revoked')
      } else if (standing === 'blocked') {
        transport.addMember(member, true)
        this.#removeVisible(member, 'revoked')
      } else if (!members.isCurrent(member.connectionId)) {
        this.onArrived(member)
      }
    }
  }

  // ---- arriving and departing -------------------------------------------------------------------

  onArrived(member: KnownMember): void {
    const { name, state, hostTracker, transport } = this.#room

    // The application finds impostors in `room.unapproved`, so each arrival and departure may
    // change that list.
    this.#client.features?.updateUnapproved(name, member)

    const standing = this.standingOf(member)
    if (state === 'closed' || standing === 'excluded') {
      return
    }

    if (!isGuest(member)) {
      hostTracker.onMemberChanged(member)
    }

    transport.addMember(member, standing === 'blocked')
    if (standing === 'visible') {
      this.#addVisible(member)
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

  /** `atMs` is the edge's time of the departure, if the edge has reported it. */
  onDeparted(member: KnownMember, departure: Departure, atMs = 0): void {
    const { name, hostTracker, transport } = this.#room

    this.#client.features?.updateUnapproved(name, member)
    hostTracker.onMemberLeft(member)
    transport.removeMember(member, departure, atMs)
    this.#removeVisible(member, departure)
  }

  #removeVisible(member: KnownMember, departure: Departure): void {
    const room = this.#room
    const { connectionId } = member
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
    if (!isGuest(member) && this.standingOf(member) !== 'excluded') {
      this.#room.hostTracker.onMemberChanged(member)
    }

    this.#room.transport.onListed(member)
    this.linkChanged(member.connectionId)
  }

  /** Called when the way to a member has changed. */
  linkChanged(connectionId: string): void {
    const { members, transport } = this.#room
    const entry = members.entryOf(connectionId)

    if (entry !== undefined) {
      const isReachable = members.isReachable(entry.member)
      this.#room.dispatch({ kind: 'reachChanged', member: connectionId, isReachable })
      transport.reroute()

      // A member also loses its way just before it leaves, which should not cause an `update`.
      queueMicrotask(() => this.#updateIfOutdated(connectionId))
    }
  }

  #updateIfOutdated(connectionId: string): void {
    if (this.#room.members.isOutdated(connectionId)) {
      this.#room.dispatch({ kind: 'detailsChanged', member: connectionId })
    }
  }

  /** A member publishes its encrypted presence as its `metadata` at the edge. */
  #readPublishedPresence(member: KnownMember): void {
    if (member.metadata.length > 0 && this.#room.members.isCurrent(member.connectionId)) {
      void this.#room.transport.readPresence(member)
    }
  }
}

function isGuest({ credentials }: KnownMember): boolean {
  return credentials.length === 0
}
