// Lets only the messages of a room's members through to the application, and emits `missed` when
// some are lost.
//
// A message passes the gate twice (room-transport.ts): first to wait until the edge has listed its
// sender, and when its turn has come, to wait for that sender's `join` event.

import {
  isMessageOrRequest,
  type PresenceUpdate,
} from '../../../protocol/core/channels/messages.ts'
import { lacks } from '../../../protocol/core/room/client/roster.ts'
import type {
  MembershipInput,
  MembershipMachine,
} from '../../../protocol/core/room/membership/machine.ts'
import { DENIED, type Rejection } from '../../../protocol/core/wire/frame-registry.ts'
import type { Fields, HandleState, RoomEvents, RoomPeer } from '../api.ts'
import { nowMs } from '../base/clock.ts'
import type { Endpoint } from '../base/endpoint.ts'
import type { SharedResource } from '../base/handles.ts'
import type { IncomingItem } from '../channels/admit-content.ts'
import type { Channels } from '../channels/channels.ts'
import { type ReceivedMessage, rejectAndCount } from '../channels/messages.ts'
import type { ClientServices } from './client-services.ts'
import type { HostTracker } from './host-tracker.ts'
import type { MemberEntry, MemberList } from './member-list.ts'
import type { RoomConnection } from './room-connection.ts'

export type VersionedPresence = Pick<PresenceUpdate, 'version' | 'presence'>

/** What the gate needs from its room (room-view.ts). */
interface GatedRoom {
  readonly state: HandleState
  readonly connection: RoomConnection
  readonly members: MemberList
  readonly hostTracker: HostTracker
  readonly channels: Channels<RoomPeer<Fields>>
  /** Emits events on all `Room` objects that the application holds for this room. */
  readonly shared: SharedResource<RoomEvents<Fields>>
  /** False if the endpoint is blocked, or otherwise kept out of the room. */
  isVisible(endpoint: Endpoint): boolean
  /** Feeds the membership machine. It passes each held item to `admit` again, or refuses it. */
  dispatch(input: MembershipInput<IncomingItem>): void
}

export class MessageGate {
  readonly #room: GatedRoom
  readonly #client: ClientServices
  readonly #membership: MembershipMachine<IncomingItem>
  /** True if messages of an unknown sender were missed while nobody listened for `missed`. */
  #hasUnreportedGap = false

  constructor(
    room: GatedRoom,
    client: ClientServices,
    membership: MembershipMachine<IncomingItem>,
  ) {
    this.#room = room
    this.#client = client
    this.#membership = membership
  }

  /** Lets the item proceed, refuses it, or holds it until we know more about its sender. */
  admit(item: IncomingItem): void {
    const room = this.#room
    const { from } = item
    if (room.state === 'closed') {
      return item.reject('not-in-room')
    }

    if (!room.isVisible(from)) {
      return item.reject('unwanted')
    }

    // An item on a link can overtake the edge's notice that its sender has joined. If we no
    // longer know a sender that was listed, it has left.
    const senderState = this.#membership.stateOf(from.connectionId)
    const isOfLaterStay = item.isOfLaterStay?.() ?? false
    const mayBeJoining = (senderState === undefined && !item.wasListed) || isOfLaterStay
    if (mayBeJoining) {
      // The notice could also be missing because our socket has died, so we have it tested.
      room.connection.dispatch({ kind: 'mayBeDead' })
    }

    // An 'arriving' member is in the roster, but the application has not had its `join` event yet.
    const precedesJoinEvent = senderState === 'arriving' && item.waitsForJoinEvent
    if (mayBeJoining || precedesJoinEvent) {
      const held = { member: from.connectionId, message: item, bytes: item.size, isOfLaterStay }
      return room.dispatch({ kind: 'hold', ...held })
    }

    const sender = this.#findSender(from)
    return sender === undefined ? item.reject('not-in-room') : item.proceed(sender)
  }

  /** Hands a message whose turn has come to its channel, once its sender has had its `join`. */
  deliverAfterJoin(message: ReceivedMessage): void {
    const reject = (reason: Rejection) => {
      rejectAndCount(this.#client, message, reason)

      // The sender of a broadcast never learns of that, so we tell our own application.
      if (reason === 'overloaded' && message.isBroadcast) {
        this.reportGap()
      }
    }

    const { endpoint: from, size } = message
    const proceed = () => this.#deliver(message, this.#findSender(from) as MemberEntry)
    this.admit({ from, size, waitsForJoinEvent: true, wasListed: true, proceed, reject })
  }

  #deliver(message: ReceivedMessage, sender: MemberEntry): void {
    const { members, channels, hostTracker } = this.#room
    const { member } = sender

    // A member without the right to send may still answer requests.
    if (lacks(member, DENIED.send) && isMessageOrRequest(message)) {
      return rejectAndCount(this.#client, message, 'not-allowed')
    }

    if (message.kind === 'resignation') {
      hostTracker.onResigned(member.connectionId, message.term)
      return message.handling.finish()
    }

    sender.receivedAtMs = nowMs()
    channels.receive({ ...message, from: sender.snapshot })

    // A member's last requests can arrive after it has left. Nobody is waiting for the answers, so
    // we abort them at once.
    if (message.kind === 'request' && !members.isCurrent(member.connectionId)) {
      channels.endpointLeft(member)
    }
  }

  onPresence(from: Endpoint, update: VersionedPresence, source: 'link' | 'edge'): void {
    const { version, presence } = update
    if (this.#findSender(from) !== undefined) {
      this.#room.dispatch({
        kind: 'presence',
        member: from.connectionId,
        version,
        presence,
        source,
      })
    }
  }

  /**
   * Also finds a member that has just left. It compares the peer id too, because a malicious edge
   * can give a connection id to another peer.
   */
  #findSender({ id, connectionId }: Endpoint): MemberEntry | undefined {
    const entry = this.#room.members.entryOf(connectionId)
    return entry?.member.id === id ? entry : undefined
  }

  // ---- lost messages ----------------------------------------------------------------------------

  reportMissedAfterJoin(from: Endpoint): void {
    const proceed = () => this.reportMissed(from.connectionId)

    // A sender that we have forgotten can no longer be named.
    const reject = (reason: Rejection) => reason !== 'unwanted' && this.reportGap()
    this.admit({ from, size: 0, waitsForJoinEvent: true, wasListed: true, proceed, reject })
  }

  /** Emits `missed` for messages from this member. */
  reportMissed(connectionId: string): void {
    const entry = this.#room.members.entryOf(connectionId)

    // The messages of a member that may not send would have been rejected anyway.
    if (entry !== undefined && !lacks(entry.member, DENIED.send)) {
      this.#room.shared.emit('missed', entry.snapshot)
    }
  }

  /** Emits `missed` for messages whose sender we do not know. */
  reportGap(): void {
    const { shared, state } = this.#room

    // A gap can occur while the room is loading, before the application has added its listener.
    // We then remember the gap, and `onListener` reports it again.
    const hasListener = [...shared.handles].some(({ listeners }) => listeners.has('missed'))
    this.#hasUnreportedGap = !hasListener

    if (state !== 'closed') {
      shared.emit('missed', undefined)
    }
  }

  /** Called when the application adds any listener. Repeats a report that nobody has received. */
  onListener(): void {
    if (this.#hasUnreportedGap) {
      this.reportGap()
    }
  }
}
