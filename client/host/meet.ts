// Lets a feature join a room and meet other peers there, without the application seeing them.
// Several meetings, and the application, can share the same room.

import { isReservedName } from '../../protocol/core/base/names.ts'
import { JOIN_WITHIN_MS } from '../../protocol/rooms/client/limits.ts'
import type { EndReason, RoomEvent, RoomEventOf } from '../../protocol/rooms/client/machine.ts'
import type { KnownMember } from '../../protocol/rooms/client/roster.ts'
import type { HandleState } from '../core/api.ts'
import { nowMs } from '../core/base/clock.ts'
import type { Endpoint, PeerId } from '../core/base/endpoint.ts'
import { RoomConnection } from '../rooms/room-connection.ts'
import { type Client, getClient } from '../runtime/client.ts'
import { getPeering, type Peering } from '../runtime/peering.ts'
import type { FeatureHost } from './feature-host.ts'

/**
 * Joins a room in which every member gets a link. The room is shared with other meetings of the
 * same name, and with the application if that is already there. If the application joins later, the
 * meeting closes, and its links continue in the application's room.
 */
export function meet(host: FeatureHost, name: string): Meeting
/**
 * Joins a room in which only some members get a link. The room is the caller's own, and its name
 * must begin with `waypost/`.
 *
 * @example
 * const meeting = meet(host, 'waypost/echo', { accept: async ({ id }) => friends.has(id) })
 */
export function meet(host: FeatureHost, name: string, selection: MemberSelection): SelectiveMeeting
export function meet(host: FeatureHost, name: string, selection?: MemberSelection): Meeting {
  const client = getClient(host.waypost)
  return selection ? meetSelected(client, name, selection) : meetEveryone(client, name)
}

function meetEveryone(client: Client, name: string): Meeting {
  const peering = getPeering(client)
  const joinedRoom = peering.findConnection(name)
  const room = joinedRoom ?? peering.createConnection(name)
  const meeting = new Meeting(client, room)

  if (client.isClosed) {
    meeting.leave()
  } else if (joinedRoom === undefined) {
    room.start()
  }

  return meeting
}

function meetSelected(client: Client, name: string, selection: MemberSelection): Meeting {
  // The application could join a room of any other name, and it needs a link to every member.
  if (!isReservedName(name)) {
    throw new RangeError(`meet: to select members, the name must begin with 'waypost/'`)
  }

  const room = new RoomConnection(name, getPeering(client), {
    metadata: selection.metadata,
    firstJoinWithinMs: selection.joinTimeoutMs ?? JOIN_WITHIN_MS,
    isSelective: true,
  })
  room.keepsLinksInUse = selection.keepsLinks ?? false
  const meeting = new SelectiveMeeting(client, room, selection)

  if (client.isClosed) {
    meeting.leave()
  } else {
    room.start()
  }

  return meeting
}

/** The number of meetings that still need each room. */
const meetingCounts = new WeakMap<RoomConnection, number>()

export class Meeting {
  protected readonly client: Client
  protected readonly peering: Peering
  protected readonly room: RoomConnection
  #hasLeft = false

  constructor(client: Client, room: RoomConnection) {
    this.client = client
    this.peering = getPeering(client)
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
      await this.room.waitUntilJoined(signal, JOIN_WITHIN_MS)
    } catch (error) {
      // Our room also closes if the application joins the same one. We then wait for that instead.
      if (this.#applicationRoom === undefined) {
        throw error
      }
    }

    await this.#applicationRoom?.waitUntilJoined(signal, deadlineMs - nowMs())
  }

  /** The room of the same name that the application has joined, if it has replaced ours. */
  get #applicationRoom(): RoomConnection | undefined {
    const room = this.peering.findConnection(this.room.name)
    const isReplacement = room !== this.room && room?.appRoom !== undefined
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
      this.peering.links.findByEndpoint(member)?.connect()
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

    if (others === 0 && this.room.appRoom === undefined) {
      // Leaving takes a moment, and the feature may want to close the members' links right away.
      this.room.keepsLinksInUse = false
      void this.room.leave()
    }
  }

  protected get isOver(): boolean {
    return this.#hasLeft || this.client.isClosed
  }

  protected findMember({ connectionId }: Endpoint): KnownMember | undefined {
    return this.isOver ? undefined : this.room.machine.roster.get(connectionId)
  }
}

// ---- choosing the members that get a link -------------------------------------------------------
//
// Normally, the room's socket emits `arrived` for each member, and the room then creates a link. A
// selective meeting filters the socket's events before the room gets them. It withholds `arrived`
// until we connect to the member, or the member writes to us and the feature has accepted it.

/**
 * Lets a feature choose the members that get a link. A member that loses its socket leaves such a
 * meeting at once, and nothing is replayed after a reconnect.
 */
interface MemberSelection {
  /** What the other members find in our entry of the roster. */
  readonly metadata?: Uint8Array
  /**
   * The meeting closes if the first join takes longer than this. Default: 30 seconds. A call of
   * `Meeting.wait` gives up after 30 seconds in any case.
   */
  readonly joinTimeoutMs?: number
  /**
   * If true, links to members are treated as in use, so they fall back to the relay if a direct
   * connection fails or the pool is full.
   */
  readonly keepsLinks?: boolean
  /**
   * Resolves to true if the member may connect to this client. Called again when the member's
   * metadata or rights change. A rejection is reported as a failure, and refuses the member.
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

export class SelectiveMeeting extends Meeting {
  readonly #selection: MemberSelection
  /** The result of `accept` for each member. A failed call gives undefined, which refuses it. */
  readonly #acceptance = new WeakMap<KnownMember, Promise<boolean | undefined>>()
  /** The members whose arrival we have passed on to the room. */
  readonly #linkedMembers = new WeakSet<KnownMember>()

  constructor(client: Client, room: RoomConnection, selection: MemberSelection) {
    super(client, room)
    this.#selection = selection
    room.setFilter({ onEvent: (event) => this.#filterEvent(event) })
  }

  /** Replaces the selection's `metadata`. */
  setMetadata(metadata: Uint8Array): void {
    this.room.dispatch({ kind: 'setMetadata', metadata })
  }

  /** Gives a member a link that the room relays, without opening a direct connection. */
  reach(endpoint: Endpoint): void {
    const member = this.findMember(endpoint)
    if (member !== undefined) {
      this.#ensureLink(member)
    }
  }

  override connect(endpoint: Endpoint): void {
    this.reach(endpoint)
    super.connect(endpoint)
  }

  /** Reports the member's arrival if we have withheld it so far, or if its link has ended since. */
  #ensureLink(member: KnownMember): void {
    const hasLink =
      this.#linkedMembers.has(member) && this.peering.links.findByEndpoint(member) !== undefined
    if (!hasLink) {
      this.#linkedMembers.add(member)
      this.#passToRoom({ kind: 'arrived', member })
    }
  }

  #passToRoom(event: RoomEvent): void {
    this.room.listener(event)
  }

  /** The feature gets no more calls once the meeting is over. */
  get #activeSelection(): MemberSelection | undefined {
    return this.isOver ? undefined : this.#selection
  }

  #filterEvent(event: RoomEvent): void {
    switch (event.kind) {
      case 'arrived':
      case 'entryChanged':
        return this.#requestAcceptance(event.member)

      case 'received':
        void this.#receiveIfAccepted(event)
        return

      case 'entered':
        this.#passToRoom(event)
        void this.#reportEntered(event)
        return

      case 'interrupted':
        this.#passToRoom(event)
        return this.#activeSelection?.interrupted?.(true)

      case 'departed':
        if (this.#linkedMembers.has(event.member)) {
          this.#passToRoom(event)
        }

        return this.#activeSelection?.memberLeft?.(event.member)

      case 'ended':
        this.#passToRoom(event)
        return this.#activeSelection?.closed?.(event.reason)

      default:
        return this.#passToRoom(event)
    }
  }

  #requestAcceptance(member: KnownMember): void {
    // The room must verify the member's user before the feature sees the member. Even for a new
    // member we pass on `entryChanged`, which does that too, but unlike `arrived` creates no link.
    this.#passToRoom({ kind: 'entryChanged', member })

    const reportFailure = this.client.parts.failures.reporter('accepting a member')
    const acceptance = this.#activeSelection?.accept(member) ?? Promise.resolve(false)
    this.#acceptance.set(member, acceptance.catch(reportFailure))
  }

  async #receiveIfAccepted(event: RoomEventOf<'received'>): Promise<void> {
    const { frameKind, member } = event
    if (frameKind === 'broadcast') {
      return this.client.dropped('unexpected')
    }

    // The member wants a link. We copy its message, because we may have to wait for `accept`.
    const payload = event.payload.slice()
    const isAccepted = await this.#acceptance.get(member)
    if (isAccepted && this.has(member)) {
      this.#ensureLink(member)
      this.#passToRoom({ ...event, payload })
    }
  }

  async #reportEntered({ isRejoin }: RoomEventOf<'entered'>): Promise<void> {
    if (isRejoin) {
      return this.#activeSelection?.interrupted?.(false)
    }

    // On the first join, wait until the feature has decided about everyone who is there.
    await Promise.all(this.members.map((member) => this.#acceptance.get(member)))

    // While we waited, the meeting may have ended, or the room itself may have closed.
    if (this.state !== 'closed') {
      this.#selection.joined?.()
    }
  }
}
