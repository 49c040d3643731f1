// Decides what one remote client (an *endpoint*) may do over its link to us.
//
// A *closed* edge restricts access, and states each member's rights in each room. An *open* edge
// admits everyone and states nothing. A link can span several rooms and outlive them all, so this
// file decides which statement applies. Of several shared rooms, the newest counts.
//
// It decides separately for the application and for the library's optional *features*. Those have
// rooms of their own, which give an endpoint no rights in the application.

import type { MemberAccess } from '../../../protocol/core/room/client/roster.ts'
import { isAppRoom, listRooms, type Relay, type RoomRelay, type SharedRelays } from './relay.ts'

/** The bit mask of denied rights that denies everything. */
export const ALL_DENIED = 255

/** No room vouches for the endpoint's user any more, so the user is empty. */
const NO_RIGHTS: MemberAccess = { denied: ALL_DENIED, user: '' }

/** An endpoint's denied rights and its user. Undefined if no room states any: nothing is denied. */
type StatedAccess = MemberAccess | undefined

export class EndpointRights {
  readonly #connectionId: string
  readonly #relays: SharedRelays
  #hasLeftAppRoomOnClosedEdge = false
  #accessAtLastDeparture: StatedAccess

  /** `relays` are the rooms and relaying peers that we share. The link keeps them up to date. */
  constructor(connectionId: string, relays: SharedRelays) {
    this.#connectionId = connectionId
    this.#relays = relays
  }

  /**
   * Governs what the application accepts from the endpoint. On a closed edge, the endpoint may have
   * left a room because it lost its access, so it has no rights outside the application's rooms.
   */
  get forApplication(): StatedAccess {
    const room = listRooms(this.#relays).findLast(isAppRoom)
    if (room !== undefined) {
      return this.#statedBy(room)
    }

    return this.#hasLeftAppRoomOnClosedEdge ? NO_RIGHTS : undefined
  }

  /** True once the endpoint has left the last of the application's rooms on a closed edge. */
  get hasLostAccess(): boolean {
    return this.forApplication === NO_RIGHTS
  }

  /**
   * Governs what features accept. They go on using the link after the endpoint has left all rooms,
   * so the last known rights still apply then.
   */
  get forFeatures(): StatedAccess {
    const statements = listRooms(this.#relays).map((room) => this.#statedBy(room))
    return statements.findLast(Boolean) ?? this.#accessAtLastDeparture
  }

  /**
   * False while a room with a password is waiting for the endpoint to prove that it knows it. All
   * rooms share the link, so each of them must permit its use.
   */
  get permitsLink(): boolean {
    return listRooms(this.#relays).every((room) => room.permitsLink(this.#connectionId))
  }

  /**
   * Records the rights that the endpoint had when it left a relay, which is no longer in `relays`.
   * Returns true if it has thereby lost all its rights in the application.
   */
  onDeparted(relay: Relay, access: StatedAccess): boolean {
    // Only a room on a closed edge states any rights.
    if (access === undefined) {
      return false
    }

    this.#accessAtLastDeparture = access
    this.#hasLeftAppRoomOnClosedEdge ||= isAppRoom(relay)

    return isAppRoom(relay) && this.hasLostAccess
  }

  #statedBy(room: RoomRelay): StatedAccess {
    return room.machine.roster.access.get(this.#connectionId)
  }
}
