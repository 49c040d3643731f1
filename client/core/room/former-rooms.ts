// Remembers the sequence numbers of the messages that we have sent and received in rooms that we
// have left. If we join such a room again, its members may not have noticed our absence, so the
// numbers must continue from where they stopped.
//
// The *inbox* holds the numbers of what we have received, and the *handover* those of what we have
// sent, together with the messages that still have to be delivered.

import { BoundedMap } from '../../../protocol/core/base/bounded-map.ts'
import { type Handover, newHandover } from '../../../protocol/core/room/delivery/handover.ts'
import { RoomInbox } from '../../../protocol/core/room/delivery/inbox.ts'
import { oncePer } from '../base/once-per.ts'
import type { ReceivedMessage } from '../channels/messages.ts'
import type { ClientServices } from './client-services.ts'

/** Maximum number of rooms whose message sequence numbers are remembered after we leave them. */
const FORMER_ROOMS_MAX = 16

export interface FormerRoom {
  /** Replaced once more when the socket has closed, because more may be confirmed until then. */
  handover: Handover
  readonly inbox: RoomInbox<ReceivedMessage>
}

export const getFormerRooms = oncePer((_: ClientServices) => new FormerRooms())

export class FormerRooms {
  readonly #rooms = new BoundedMap<string, FormerRoom>(FORMER_ROOMS_MAX, ({ handover }) => {
    // Called when the oldest room is evicted. Each message priority has a sequence of its own.
    const lastNumbers = handover.streams.map(({ lastNumber }) => lastNumber)
    this.#highestEvictedNumber = Math.max(this.#highestEvictedNumber, ...lastNumbers)
  })
  /** The highest number that we have sent in any room that has been evicted from `#rooms`. */
  #highestEvictedNumber = 0

  /**
   * Removes and returns a room's state. If we have none, the room may still be one that we have
   * visited and since evicted. Its numbers therefore begin above all that evicted rooms have used.
   */
  take(room: string, connectionId: string): FormerRoom {
    const former = this.#rooms.get(room)
    this.#rooms.delete(room)
    return (
      former ?? {
        handover: newHandover(this.#highestEvictedNumber),
        inbox: new RoomInbox(connectionId),
      }
    )
  }

  store(room: string, former: FormerRoom): void {
    this.#rooms.set(room, former)
  }
}
