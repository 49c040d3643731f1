// Builds the message pipeline of a room for room-view.ts, from two parts that call each other.
// `SealedFrames` encrypts and decrypts *frames*, the messages that go to the whole room through the
// edge. `MessageDelivery` puts messages in order. In between, each decrypted frame is decoded here,
// and waits until its sender is a member. A member's *presence* is the state that it publishes to
// the room.

import { decodeMessage } from '../../../protocol/core/channels/messages.ts'
import type { KnownMember } from '../../../protocol/core/room/client/roster.ts'
import { decodeLogged } from '../../../protocol/core/room/delivery/logged-message.ts'
import type { FrameContent } from '../../../protocol/core/room/key/types.ts'
import type { Rejection } from '../../../protocol/core/wire/frame-registry.ts'
import { oncePer } from '../base/once-per.ts'
import { type Arrival, reject, tryDecodeCbor } from '../channels/messages.ts'
import { UNACKNOWLEDGED } from '../link/handling.ts'
import type { ActiveRoom } from './active-room.ts'
import { FormerRooms } from './former-rooms.ts'
import { type DeliveryListener, MessageDelivery } from './message-delivery.ts'
import { type FramesClient, SealedFrames } from './sealed-frames.ts'

export interface TrafficListener extends DeliveryListener {
  /** The members that may hold the room key. */
  readonly holders: WeakSet<KnownMember>
  /** Holds the item until its sender is a member, and then lets it proceed or refuses it. */
  admit(arrival: Arrival): void
  /** Reports that messages were lost. There is no connection id if we do not know whose. */
  missed(connectionId?: string): void
  onPresence(from: KnownMember, version: number, presence: object): void
  /** Our presence must be encrypted again, with a newer key. */
  resealPresence(): void
}

/** Each client remembers its message numbers in the rooms that it has left, in case it rejoins. */
const getFormerRooms = oncePer((_: FramesClient) => new FormerRooms())

export function openTraffic(
  active: ActiveRoom,
  client: FramesClient,
  listener: TrafficListener,
): { delivery: MessageDelivery; frames: SealedFrames } {
  const frames = new SealedFrames(active, client, {
    holders: listener.holders,
    opened: receiveFrame,
    // A frame could not be decrypted, so later messages must not wait for it.
    unreadable: (sender, label, isForUs) =>
      admit(sender, 0, () => delivery.skipUnreadable(sender, label, isForUs)),
    // The edge has added one of our frames to the room's log.
    appended: (id) => delivery.confirm(id),
    // We could not read a part of that log.
    onGap: () => {
      delivery.reportGap()
      listener.missed()
    },
    resealPresence: () => listener.resealPresence(),
  })

  const { connection } = active
  const formerRooms = getFormerRooms(client)
  const delivery: MessageDelivery = new MessageDelivery(
    connection,
    frames,
    client,
    formerRooms,
    listener,
  )

  return { delivery, frames }

  /** Receives a frame that has been verified and decrypted. */
  function receiveFrame(from: KnownMember, frame: FrameContent): void {
    const { kind, counter, plaintext } = frame
    if (kind === 'presence') {
      const [presence] = tryDecodeCbor(plaintext)
      const isValid = typeof presence === 'object' && presence !== null
      return isValid ? listener.onPresence(from, counter, presence) : client.dropped('malformed')
    }

    if (kind === 'unreliable') {
      return admit(from, plaintext.length, () => delivery.receiveUnreliable(from, frame))
    }

    const logged = decodeLogged(plaintext)
    if (logged === undefined) {
      return client.dropped('malformed')
    }

    // A member's first message also carries its presence.
    const introduction = logged.presence && decodeMessage(logged.presence)
    if (introduction?.kind === 'presence') {
      listener.onPresence(from, introduction.version, introduction.presence)
    }

    admit(from, plaintext.length, () => delivery.receiveLogged(from, frame, logged))
  }

  /**
   * Calls `proceed` once the sender's `join` event has been emitted. Until then, `bytes` counts
   * against the room's limit on waiting data.
   */
  function admit(from: KnownMember, bytes: number, proceed: () => void): void {
    const refuse = (reason: Rejection) => {
      reject(client, { handling: UNACKNOWLEDGED }, reason)

      // We had no room to hold the frame. Its sender never learns that, so we report the loss to
      // our own application.
      if (reason === 'overloaded') {
        listener.missed()
      }
    }

    listener.admit({ from, bytes, followsJoin: true, isFrame: true, proceed, refuse })
  }
}
