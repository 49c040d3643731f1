// Passes a room's events on to the client's *links*. A link is the encrypted connection to one
// other client, and all rooms in which we meet that client share it.

import type { RoomEvent } from '../../../protocol/core/room/client/machine.ts'
import type { KnownMember } from '../../../protocol/core/room/client/roster.ts'
import type { ClientServices } from './client-services.ts'
import type { RoomConnection } from './room-connection.ts'

export interface LinkingClient extends ClientServices {
  readonly streams: { onDeparted(member: KnownMember, room: string): void } | undefined
  /** Checks the member's key against its user. This must precede any use of the member's rights. */
  verifyMember(room: RoomConnection, member: KnownMember): void
}

interface LinkedRoom {
  readonly connection: RoomConnection
  /** Undefined unless the application itself has joined the room. */
  readonly view: object | undefined
}

export function updateLinks(client: LinkingClient, room: LinkedRoom, event: RoomEvent): void {
  const { links } = client
  const { connection } = room

  switch (event.kind) {
    case 'arrived': {
      client.verifyMember(connection, event.member)

      const isVisibleToApplication = room.view !== undefined
      const link = links.arrived(connection, event.member, isVisibleToApplication)

      // In a small room, the first message of the member's handshake comes with its join.
      if (event.hello !== undefined) {
        link.receiveHello(connection, event.hello)
      }
      return
    }

    case 'departed':
      client.streams?.onDeparted(event.member, connection.name)
      return links.departed(connection, event.member, event.departure)

    case 'logEntry':
      // A member can lose its access after it has left, while messages still wait for its return.
      if (event.entry.kind === 'revocation') {
        links.findByEndpoint(event.entry)?.withdraw(connection.name)
      }
      return

    case 'entryChanged':
      return client.verifyMember(connection, event.member)

    case 'returned':
    case 'reachChanged':
      return links.onReachChanged(event.member.connectionId)

    case 'received': {
      const link = links.all.get(event.member.connectionId)
      if (event.frameKind === 'relay') {
        link?.receiveRelayed(connection, event.payload)
      } else if (event.frameKind === 'signal') {
        link?.receiveSignal(event.payload)
      }
    }
  }
}
