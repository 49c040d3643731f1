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

/** What a later join of a room continues from. */
export interface RejoinState {
  /**
   * A room stores this when it closes, and overwrites it when its socket has closed too, because
   * acknowledgements can arrive in between.
   */
  handover: Handover
  readonly inbox: RoomInbox<ReceivedMessage>
}

/** Returns the one `FormerRooms` of a client. */
export const getFormerRooms = oncePer((_client: ClientServices) => new FormerRooms())

export class FormerRooms {
  /** The highest number that we have sent in any room that has been evicted from `#rooms`. */
  #highestEvictedNumber = 0
  /** By room name. */
  readonly #rooms = new BoundedMap<string, RejoinState>(FORMER_ROOMS_MAX, (evicted) => {
    this.#highestEvictedNumber = Math.max(this.#highestEvictedNumber, highestSentNumber(evicted))
  })

  /**
   * Removes and returns a room's state. If we have none, the room may still be one that we have
   * visited and since evicted. Its numbers therefore begin above all that evicted rooms have used.
   */
  takeOrCreate(roomName: string, ownConnectionId: string): RejoinState {
    const former = this.#rooms.get(roomName)
    this.#rooms.delete(roomName)

    // The result is a new object, because the earlier room may still overwrite its `handover`.
    return {
      handover: former?.handover ?? newHandover(this.#highestEvictedNumber),
      inbox: former?.inbox ?? new RoomInbox(ownConnectionId),
    }
  }

  store(roomName: string, former: RejoinState): void {
    this.#rooms.set(roomName, former)
  }
}

/** Each message priority is numbered separately, in a sequence of its own. */
function highestSentNumber({ handover }: RejoinState): number {
  return Math.max(...handover.sequences.map(({ lastNumber }) => lastNumber))
}
