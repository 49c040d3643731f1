// A *meeting* is a feature's stay in a room. In a selective one, the feature chooses the members
// that get a *link*, the encrypted connection to one member. meet.ts creates it.
//
// Normally, the room's socket emits `arrived` for each member, and the room then creates a link.
// This class filters the socket's events before the room gets them. It withholds `arrived` until we
// connect to the member, or the member writes to us and the feature has accepted it.

import type {
  EndReason,
  RoomEvent,
  RoomEventOf,
} from '../../../protocol/core/room/client/machine.ts'
import type { KnownMember } from '../../../protocol/core/room/client/roster.ts'
import type { Endpoint } from '../base/endpoint.ts'
import type { WaypostClient } from '../client.ts'
import type { ActiveRoom } from '../room/active-room.ts'
import { Meeting } from './meeting.ts'

/**
 * Lets a feature choose the members that get a link. A member that loses its socket leaves such a
 * meeting at once, and nothing is replayed after a reconnect.
 */
export interface MemberSelection {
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

  constructor(client: WaypostClient, room: ActiveRoom, selection: MemberSelection) {
    super(client, room)
    this.#selection = selection
    room.connection.setFilter({ onEvent: (event) => this.#filterEvent(event) })
  }

  /** Replaces the selection's `metadata`. */
  setMetadata(metadata: Uint8Array): void {
    this.room.connection.dispatch({ kind: 'setMetadata', metadata })
  }

  override connect(endpoint: Endpoint): void {
    const member = this.findMember(endpoint)
    if (member !== undefined) {
      this.#ensureLink(member)
      super.connect(member)
    }
  }

  /** Reports the member's arrival if we have withheld it so far, or if its link has ended since. */
  #ensureLink(member: KnownMember): void {
    const hasLink =
      this.#linkedMembers.has(member) && this.client.links.findByEndpoint(member) !== undefined
    if (!hasLink) {
      this.#linkedMembers.add(member)
      this.#passToRoom({ kind: 'arrived', member })
    }
  }

  #passToRoom(event: RoomEvent): void {
    this.room.connection.listener(event)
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
