// Plays a hostile edge for one simulated member, between its room's connection and the rest of its
// client. The simulator's cipher hides nothing, so tests ask what a real client manages to open.

import type { EventFilter } from '../../client/rooms/room-connection.ts'
import { encode, type Frame } from '../../protocol/core/wire/frames.ts'
import type { RoomEvent } from '../../protocol/rooms/client/machine.ts'
import type { KnownMember } from '../../protocol/rooms/client/roster.ts'
import type { Member } from '../contract/members.ts'
import { fieldOf } from '../support/released.ts'

export const clientOf = ({ tab }: Pick<Member, 'tab'>) => tab.device.team.sdk.getClient(tab.waypost)
export const peeringOf = (member: Pick<Member, 'tab'>) => clientOf(member).peering!

export class EdgeInClient {
  readonly connection
  /** All that the honest edge has reported. */
  readonly recording: RoomEvent[] = []
  /** Returns what the member gets in place of an event. */
  rewrite = (event: RoomEvent): readonly RoomEvent[] => [event]

  readonly #member: Member
  readonly #deliver: (event: RoomEvent) => void

  constructor(member: Member) {
    const connection = peeringOf(member).findConnection(member.room.name)!
    const passwordFilter = fieldOf(connection, '#filter') as EventFilter | undefined

    this.connection = connection
    this.#member = member
    this.#deliver = passwordFilter?.onEvent.bind(passwordFilter) ?? connection.listener

    connection.setFilter({
      onEvent: (event) => {
        this.recording.push(event)
        this.rewrite(event).forEach(this.#deliver)
      },
    })
  }

  /** How this member's roster lists another. */
  listing({ tab }: Member): KnownMember {
    return this.connection.machine.roster.get(tab.waypost.connectionId)!
  }

  /** Unlike an event, a frame also passes the check of passwords, and the room's machine. */
  sendFrame(frame: Frame): void {
    const socket = fieldOf(fieldOf(this.connection, '#socket') as object, '#socket') as WebSocket
    const data = encode(frame).slice().buffer

    this.#member.tab.start(() => socket.onmessage?.({ data } as MessageEvent))
  }

  inject(...events: readonly RoomEvent[]): void {
    this.#member.tab.start(() => events.forEach(this.#deliver))
  }
}
