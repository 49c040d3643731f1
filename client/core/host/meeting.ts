// A feature's stay in a room, where it meets other peers without the application seeing them.
// meet.ts creates it. Several meetings, and the application, can share the same room.

import { JOIN_WITHIN_MS } from '../../../protocol/core/room/client/limits.ts'
import type { KnownMember } from '../../../protocol/core/room/client/roster.ts'
import type { HandleState } from '../api.ts'
import { nowMs } from '../base/clock.ts'
import type { Endpoint, PeerId } from '../base/endpoint.ts'
import type { WaypostClient } from '../client.ts'
import type { ActiveRoom } from '../room/active-room.ts'

/** The number of meetings that still need each room. */
const meetingCounts = new WeakMap<ActiveRoom, number>()

export class Meeting {
  protected readonly client: WaypostClient
  protected readonly room: ActiveRoom
  #hasLeft = false

  constructor(client: WaypostClient, room: ActiveRoom) {
    this.client = client
    this.room = room
    meetingCounts.set(room, (meetingCounts.get(room) ?? 0) + 1)
  }

  get state(): HandleState {
    return this.isOver ? 'closed' : this.room.state
  }

  /** All other running clients in the room, whether or not we have a connection to them. */
  get members(): readonly KnownMember[] {
    return this.isOver ? [] : this.room.members
  }

  /** Resolves when we are in the room. Rejects after 30 seconds at the latest. */
  async wait(signal?: AbortSignal): Promise<void> {
    const deadlineMs = nowMs() + JOIN_WITHIN_MS
    try {
      await this.room.wait(signal, JOIN_WITHIN_MS)
    } catch (error) {
      // Our room also closes if the application joins the same one. We then wait for that instead.
      if (this.#applicationRoom === undefined) {
        throw error
      }
    }

    await this.#applicationRoom?.wait(signal, deadlineMs - nowMs())
  }

  /** The room of the same name that the application has joined, if it has replaced ours. */
  get #applicationRoom(): ActiveRoom | undefined {
    const room = this.client.rooms.byName.get(this.room.name)
    const isReplacement = room !== undefined && room !== this.room && isJoinedByApplication(room)
    return isReplacement ? room : undefined
  }

  /**
   * Returns false if either the member or this client has left the room. A member that has left and
   * joined again is a new object, so this stays false for the old one.
   */
  has(member: KnownMember): boolean {
    return this.findMember(member) === member
  }

  /** Returns the peer's most recently joined endpoint in this room. */
  findEndpoint(peer: PeerId): Endpoint | undefined {
    return this.members.findLast(({ id }) => id === peer)
  }

  /** Opens a direct connection to a member. Does nothing if the member has left. */
  connect(endpoint: Endpoint): void {
    const member = this.findMember(endpoint)
    if (member !== undefined) {
      this.client.links.findByEndpoint(member)?.connect()
    }
  }

  /**
   * Ends the meeting. The client stays in the room if the application or another meeting is there
   * too. Direct links that a feature holds stay open.
   */
  leave(): void {
    if (this.#hasLeft) {
      return
    }

    this.#hasLeft = true

    const others = (meetingCounts.get(this.room) ?? 1) - 1
    meetingCounts.set(this.room, others)

    if (others === 0 && !isJoinedByApplication(this.room)) {
      // Leaving takes a moment, and the feature may want to close the members' links right away.
      this.room.keepsLinksInUse = false
      void this.room.leave()
    }
  }

  protected get isOver(): boolean {
    return this.#hasLeft || this.client.isClosed
  }

  protected findMember({ connectionId }: Endpoint): KnownMember | undefined {
    return this.isOver ? undefined : this.room.connection.machine.roster.get(connectionId)
  }
}

/** A room has a view, with its presence and its channels, only if the application has joined it. */
function isJoinedByApplication(room: ActiveRoom): boolean {
  return room.view !== undefined
}
