// Lets a feature join a room and meet other peers there, without the application seeing them. A
// meeting has neither a room key nor presence, because both belong to the application's view.
//
// A plain meeting gives every member a link. With a `MemberSelection`, we intercept the events of
// the room's socket (see `#filterEvent`), so that a member gets a link only if the
// feature connects to it, or accepts its request.

import { isReservedName } from '../../../protocol/core/base/names.ts'
import { NO_BYTES } from '../../../protocol/core/base/units.ts'
import { JOIN_WITHIN_MS } from '../../../protocol/core/room/client/limits.ts'
import type {
  EndReason,
  RoomEvent,
  RoomEventOf,
} from '../../../protocol/core/room/client/machine.ts'
import type { KnownMember } from '../../../protocol/core/room/client/roster.ts'
import type { HandleState } from '../api.ts'
import { nowMs } from '../base/clock.ts'
import type { Endpoint, PeerId } from '../base/types.ts'
import { getClient, type WaypostClient } from '../client.ts'
import type { PeerLink } from '../link/peer-link.ts'
import { ActiveRoom } from '../room/active-room.ts'
import type { FeatureHost } from './feature-host.ts'
import { roomsWithoutHold } from './link-control.ts'

/**
 * Lets a feature choose the members that get a link. A member that loses its socket leaves such a
 * meeting at once, and nothing is replayed after a reconnect.
 */
export interface MemberSelection {
  /** What the other members find in our entry of the roster. */
  readonly metadata?: Uint8Array
  /** The meeting closes if the first join takes longer than this. Default: 30 seconds. */
  readonly joinTimeoutMs?: number
  /**
   * If true, links to members are treated as in use, so they fall back to the relay if a direct
   * connection fails or the pool is full.
   */
  readonly keepsLinks?: boolean
  /**
   * Resolves to true if the member may connect to this client. Called again when the member's
   * metadata or rights change.
   */
  accept(member: KnownMember): Promise<boolean>
  /** Called once, when all members that joined before us have been accepted or refused. */
  joined?(): void
  memberLeft?(member: Endpoint): void
  /** Called when the room loses its socket, and when it has reconnected. */
  interrupted?(isInterrupted: boolean): void
  /** Called when the room closes, unless we have left it or the client is closing. */
  closed?(reason: EndReason): void
}

/** The number of meetings that still need each room. */
const meetingCounts = new WeakMap<ActiveRoom, number>()

/**
 * Joins a room in order to meet other peers, which the application does not see.
 *
 * By default every member gets a link, and the room is shared with other meetings of the same name,
 * and with the application if that is already there. If it joins later, the meeting closes and its
 * links continue in the application's room.
 *
 * Pass a selection to link only to some members. The room is then the caller's own, and its name
 * must begin with `waypost/`.
 *
 * @example
 * const meeting = meet(host, 'waypost/echo', { accept: async ({ id }) => friends.has(id) })
 */
export function meet(host: FeatureHost, name: string, selection?: MemberSelection): Meeting {
  return new Meeting(getClient(host.waypost), name, selection)
}

export class Meeting {
  readonly #client: WaypostClient
  readonly #room: ActiveRoom
  readonly #selection: MemberSelection | undefined
  /** The selection's answer to `accept` for each member. */
  readonly #acceptance = new WeakMap<KnownMember, Promise<boolean>>()
  /** Marks the selected members whose links use this room. */
  readonly #linkedMembers = new WeakSet<KnownMember>()
  #hasLeft = false

  constructor(client: WaypostClient, name: string, selection?: MemberSelection) {
    this.#client = client
    this.#selection = selection

    // A plain meeting shares the room with the application or other meetings that are there.
    const sharedRoom = selection === undefined ? client.rooms.get(name) : undefined

    if (selection === undefined) {
      this.#room = sharedRoom ?? client.makeRoom(name)
    } else if (isReservedName(name)) {
      // Open a room of our own, and put the selection between its socket and its listener.
      this.#room = new ActiveRoom(name, client, {
        metadata: selection.metadata ?? NO_BYTES,
        firstJoinWithinMs: selection.joinTimeoutMs ?? JOIN_WITHIN_MS,
        dropsLostMembers: true,
        onConnecting() {}, // The code for direct connections can wait until a member is chosen.
      })

      this.#room.connection.setFilter({ onEvent: (event) => this.#filterEvent(event) })

      // Membership of a room in this set does not keep a link in use, so a feature may close it.
      if (!selection.keepsLinks) {
        roomsWithoutHold.add(this.#room)
      }
    } else {
      // The application could join the same room, and it needs a link to every member.
      throw new RangeError(`meet: to select members, the name must begin with 'waypost/'`)
    }

    meetingCounts.set(this.#room, (meetingCounts.get(this.#room) ?? 0) + 1)

    if (client.isClosed) {
      this.leave()
    } else if (sharedRoom === undefined) {
      this.#room.start()
    }
  }

  get state(): HandleState {
    return this.#isOver ? 'closed' : this.#room.state
  }

  /** All other endpoints in the room, including any that `accept` has refused. */
  get members(): readonly KnownMember[] {
    return this.#isOver ? [] : this.#room.members
  }

  /** Resolves when we are in the room. Rejects after 30 seconds at the latest. */
  async wait(signal?: AbortSignal): Promise<void> {
    const deadlineMs = nowMs() + JOIN_WITHIN_MS
    try {
      await this.#room.waitUntilJoined(signal, JOIN_WITHIN_MS)
    } catch (error) {
      // Our room also closes if the application joins the same one. We then wait for that instead.
      if (this.#applicationRoom === undefined) {
        throw error
      }
    }

    await this.#applicationRoom?.waitUntilJoined(signal, deadlineMs - nowMs())
  }

  /** The room of the same name that the application has joined, if it has replaced ours. */
  get #applicationRoom(): ActiveRoom | undefined {
    const room = this.#client.rooms.get(this.#room.name)
    return room !== this.#room && room?.view !== undefined ? room : undefined
  }

  /** Returns false if either the member or this client has left the room. */
  has(member: KnownMember): boolean {
    return this.#findMember(member) === member
  }

  /** Returns the peer's most recently joined endpoint in this room. */
  findEndpoint(peer: PeerId): Endpoint | undefined {
    return this.members.findLast(({ id }) => id === peer)
  }

  /** Opens a direct connection to a member. Does nothing if the member has left. */
  connect(endpoint: Endpoint): void {
    const member = this.#findMember(endpoint)
    if (member !== undefined) {
      this.#ensureLink(member)?.connect()
    }
  }

  /** Replaces the selection's `metadata`. */
  describe(metadata: Uint8Array): void {
    if (this.#selection === undefined) {
      throw new TypeError('describe: only a meeting that selects its members has metadata')
    }

    this.#room.connection.dispatch({ kind: 'setMetadata', metadata })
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

    const others = (meetingCounts.get(this.#room) ?? 1) - 1
    meetingCounts.set(this.#room, others)

    const isApplicationThere = this.#room.view !== undefined
    if (others === 0 && !isApplicationThere) {
      roomsWithoutHold.add(this.#room)
      void this.#room.leave()
    }
  }

  get #isOver(): boolean {
    return this.#hasLeft || this.#client.isClosed
  }

  #findMember({ connectionId }: Endpoint): KnownMember | undefined {
    return this.#isOver ? undefined : this.#room.connection.machine.roster.get(connectionId)
  }

  /** Returns the member's link. A selected member gets one when it is first needed. */
  #ensureLink(member: KnownMember): PeerLink | undefined {
    const { links } = this.#client

    // The room creates a link when it is told that a member has arrived. We have withheld that
    // event so far, or the member's earlier link has ended, so we pass it on now.
    if (!this.#linkedMembers.has(member) || links.to(member) === undefined) {
      this.#linkedMembers.add(member)

      if (this.#selection !== undefined) {
        this.#room.connection.listener({ kind: 'arrived', member })
      }
    }

    return links.to(member)
  }

  // ---- selecting members ------------------------------------------------------------------------

  /** The feature gets no more calls once the meeting is over. */
  get #activeSelection(): MemberSelection | undefined {
    return this.#isOver ? undefined : this.#selection
  }

  /**
   * The room creates a link when it hears that a member has arrived, so we withhold that event
   * until the feature connects to the member, or an accepted member writes.
   */
  #filterEvent(event: RoomEvent): void {
    const { listener: pass } = this.#room.connection

    switch (event.kind) {
      case 'arrived':
      case 'entryChanged':
        return this.#requestAcceptance(event.member)

      case 'received':
        void this.#receiveIfAccepted(event)
        return

      case 'entered':
        pass(event)
        void this.#reportEntered(event)
        return

      case 'interrupted':
        pass(event)
        return this.#activeSelection?.interrupted?.(true)

      case 'departed':
        if (this.#linkedMembers.has(event.member)) {
          pass(event)
        }

        return this.#activeSelection?.memberLeft?.(event.member)

      case 'ended':
        pass(event)
        return this.#activeSelection?.closed?.(event.reason)

      default:
        return pass(event)
    }
  }

  #requestAcceptance(member: KnownMember): void {
    // This makes the room check the member's user before the feature sees it.
    this.#room.connection.listener({ kind: 'entryChanged', member })
    this.#acceptance.set(member, this.#activeSelection?.accept(member) ?? Promise.resolve(false))
  }

  async #receiveIfAccepted(event: RoomEventOf<'received'>): Promise<void> {
    const { frameKind, member } = event
    if (frameKind === 'broadcast') {
      return this.#client.dropped('unexpected')
    }

    // The member wants a link. We copy its message, because we may have to wait for `accept`.
    const payload = event.payload.slice()
    const isAccepted = await this.#acceptance.get(member)
    if (isAccepted && this.has(member)) {
      this.#ensureLink(member)
      this.#room.connection.listener({ ...event, payload })
    }
  }

  async #reportEntered({ isRejoin }: RoomEventOf<'entered'>): Promise<void> {
    if (isRejoin) {
      return this.#activeSelection?.interrupted?.(false)
    }

    // On the first join, wait until the feature has decided about everyone who is there.
    await Promise.all(this.members.map((member) => this.#acceptance.get(member)))

    if (this.state !== 'closed') {
      this.#selection?.joined?.()
    }
  }
}
