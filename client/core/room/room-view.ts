// The application's side of a room. This class creates the room's parts, passes the connection's
// events on to them, and closes them. It also runs the *membership machine*
// (protocol/core/room/membership/machine.ts), which decides when to emit `join`, `update` and
// `leave`, and when to send our presence.
//
// A member is one running client, such as a browser tab, and is identified by its connection id.

import type { WaypostError } from '../../../protocol/core/base/errors.ts'
import { encodeMessage } from '../../../protocol/core/channels/messages.ts'
import type { RoomEvent, RoomEventOf } from '../../../protocol/core/room/client/machine.ts'
import {
  type MembershipEffect,
  type MembershipInput,
  MembershipMachine,
} from '../../../protocol/core/room/membership/machine.ts'
import type { Fields, HandleState, Room, RoomEvents, RoomHost, RoomPeer } from '../api.ts'
import { nowMs } from '../base/clock.ts'
import type { Endpoint } from '../base/endpoint.ts'
import type { SharedResource } from '../base/handles.ts'
import { MachineRunner, oncePerMicrotask } from '../base/machine-runner.ts'
import type { IncomingItem } from '../channels/admit-content.ts'
import type { Channels } from '../channels/channels.ts'
import type { ActiveRoom, ApplicationView } from './active-room.ts'
import type { UpdateCounter } from './client-services.ts'
import { HostTracker } from './host-tracker.ts'
import { type MemberEntry, MemberList } from './member-list.ts'
import { MemberTracker } from './member-tracker.ts'
import { MessageGate } from './message-gate.ts'
import { OwnMember } from './own-member.ts'
import type { RoomConnection } from './room-connection.ts'
import type { SenderServices } from './room-sender.ts'
import { RoomTransport } from './room-transport.ts'
import { sendDatagram } from './sending.ts'

export interface ViewServices extends SenderServices, UpdateCounter {}

/** What the application has had since before the client was ready (open-room.ts). */
type ApplicationParts = Pick<RoomView, 'shared' | 'channels'>

type Input = MembershipInput<IncomingItem>
type Effect = MembershipEffect<IncomingItem>

export class RoomView implements ApplicationView {
  readonly name: string
  /** Joins and leaves the room, and calls this view with the events of `connection`. */
  readonly activeRoom: ActiveRoom
  readonly connection: RoomConnection
  /** Passes state and events to the `Room` objects that the application holds. */
  readonly shared: SharedResource<RoomEvents<Fields>>

  // Who is in the room. The tracker keeps all other parts informed of that.
  readonly self: OwnMember
  readonly members: MemberList
  readonly tracker: MemberTracker
  readonly hostTracker: HostTracker

  // Messages go out through `transport`, and come in through `transport` and `gate`.
  readonly channels: Channels<RoomPeer<Fields>>
  readonly transport: RoomTransport
  readonly gate: MessageGate

  /** The state as the parts see it. The application sees `shared.state`, which changes last. */
  state: HandleState = 'loading'
  /** The members whose key is not the one known for their user. ../host/impostors.ts sets it. */
  unapproved: Room['unapproved'] = []

  readonly client: ViewServices
  readonly #machine = new MembershipMachine<IncomingItem>()
  readonly #runner = new MachineRunner<Input, Effect>(this.#machine, (effect) =>
    this.#perform(effect),
  )
  /**
   * Schedules an `endOfTurn` input after a batch of other inputs. The machine waits for it before
   * it sends our presence, so several changes in a row result in one message.
   */
  readonly #scheduleEndOfTurn = oncePerMicrotask(() => this.#runner.dispatch({ kind: 'endOfTurn' }))

  /** `stay` tells this join from the client's others. */
  constructor(
    activeRoom: ActiveRoom,
    client: ViewServices,
    { shared, channels }: ApplicationParts,
    presence: Fields,
    stay: number,
  ) {
    const { name, connection } = activeRoom
    const { identity } = client.parts
    this.name = name
    this.activeRoom = activeRoom
    this.connection = connection
    this.client = client
    this.shared = shared
    this.channels = channels

    this.self = new OwnMember(identity, connection.machine.roster, this, client)
    this.members = new MemberList(client.links, this.#machine)
    this.tracker = new MemberTracker(this, client)
    this.hostTracker = new HostTracker(connection, this.self, {
      onHost: (host) => this.#announceHost(host),
      presenceOf: (connectionId) => this.#presenceOf(connectionId),
    })

    this.gate = new MessageGate(this, client, this.#machine)
    this.transport = new RoomTransport(this, client, stay)

    this.self.changePresence(presence)

    // If we have entered, and lack only some members' presence, a timeout need not fail the join.
    shared.timeoutError = (timeoutMs = 0) =>
      this.state === 'online' ? void this.#becomeReady() : activeRoom.timeoutError(timeoutMs)
  }

  /** The members that were here before us are listed, or we have stopped waiting for them. */
  #becomeReady(): void {
    if (this.state !== 'closed') {
      this.shared.setState(this.state, undefined, true)
    }
  }

  onJoinFailed(error: WaypostError): void {
    this.shared.setFailure(error)
  }

  /** Returns the time on the edge's clock. */
  now(): number {
    return this.connection.machine.edgeTimeMs(nowMs())
  }

  isVisible(endpoint: Endpoint): boolean {
    return this.tracker.standingOf(endpoint) === 'visible'
  }

  // ---- what the room's connection reports -------------------------------------------------------

  onEvent(event: RoomEvent): void {
    switch (event.kind) {
      case 'arrived':
        return this.tracker.onArrived(event.member)
      case 'departed':
        return this.tracker.onDeparted(event.member, event.departure, event.atMs)
      case 'revoked':
        return this.transport.onRevoked(event.atMs)

      case 'reachChanged':
        return this.tracker.onSocketChanged(event.member)
      case 'entryChanged':
        return this.tracker.onEntryChanged(event.member)
      case 'received':
        return this.#onReceived(event)
      case 'gap':
        return this.gate.reportGap()

      case 'appended':
        return this.transport.onAppended(event.number)

      case 'rateLimited':
        return this.transport.setOnline(true)
    }
  }

  #onReceived({ frameKind, member, payload }: RoomEventOf<'received'>): void {
    if (frameKind !== 'relay') {
      this.transport.receiveFromEdge(member, payload)
    }

    // `ready` waits longer for the presence of a member that is busy setting up its link to us.
    if (frameKind === 'relay' && this.#machine.isAwaited(member.connectionId)) {
      this.dispatch({ kind: 'signOfLife', member: member.connectionId })
    }
  }

  stateChanged(state: HandleState, error?: WaypostError): void {
    if (state === this.state || this.state === 'closed') {
      return
    }

    this.state = state
    this.self.markPresenceUnsent() // The members may have seen us leave.

    if (state === 'closed') {
      this.#onClosed(this.shared.closedError(error))
    } else if (state === 'online') {
      this.#onConnected()
    } else {
      this.#onSocketLost()
    }

    for (const { connectionId } of this.members.current) {
      this.tracker.linkChanged(connectionId)
    }

    // A listener of the events above may have closed the room in the meantime.
    if (state === 'closed') {
      void this.shared.end(error)
    } else if (state === this.state && this.shared.isReady) {
      this.shared.setState(state)
    }
  }

  #onConnected(): void {
    this.hostTracker.onSelfEntered()
    this.transport.setOnline(true)
    this.dispatch({ kind: 'entered' })

    // End the turn now, so that our presence is sent before the messages that have been waiting.
    this.#runner.dispatch({ kind: 'endOfTurn' })
  }

  #onSocketLost(): void {
    this.hostTracker.onSocketLost()
    this.#resign()
    this.dispatch({ kind: 'interrupted' })
    this.transport.setOnline(false)
  }

  // ---- the room's host --------------------------------------------------------------------------

  /**
   * Tells the members that we can still reach not to count on us as the host. Every member does so,
   * because it may be next in line. If this fails, they learn it from the edge, only later.
   */
  #resign(): void {
    // A host's term is identified by the time at which its socket connected.
    const term = this.hostTracker.connectedAtMs
    const bytes = encodeMessage(this.name, { kind: 'resignation', term })

    for (const member of this.members.current) {
      if (this.members.isReachable(member)) {
        this.transport
          .sendUnordered(member, bytes, { priority: 'critical' })
          .catch(() => this.client.dropped('resignation-unsent'))
      }
    }
  }

  /**
   * Emits `host` in a microtask. A new host is often caused by a join or a leave, and listeners
   * should find `room.peers` already updated. A host that has been replaced by then is skipped.
   */
  #announceHost(host: RoomHost<Fields>): void {
    queueMicrotask(() => {
      if (this.hostTracker.host === host && this.state !== 'closed') {
        this.shared.emit('host', host)
      }
    })
  }

  #presenceOf(connectionId: string): Fields {
    if (connectionId === this.self.endpoint.connectionId) {
      return this.self.presence
    }

    return this.members.entryOf(connectionId)?.snapshot.presence ?? {}
  }

  // ---- presence and unreliable broadcasts -------------------------------------------------------

  updatePresence(changes: Fields): void {
    this.self.changePresence(changes)
    this.dispatch({ kind: 'ownPresenceChanged', otherSenders: this.#countOtherSenders() })
  }

  broadcast(data: Uint8Array): void {
    this.dispatch({ kind: 'sendUnreliable', data, otherSenders: this.#countOtherSenders() })
  }

  /** The more members have been sending recently, the more the machine throttles us. */
  #countOtherSenders(): number {
    return this.connection.machine.activeSenders(nowMs())
  }

  #sendPresence(entry: MemberEntry, as: 'datagram' | 'message'): void {
    const { connectionId } = entry.member
    const { presenceVersion: version, presence } = this.self
    const bytes = encodeMessage(this.name, { kind: 'presence', version, presence })
    if (as === 'datagram') {
      return sendDatagram(this.client.links, entry.member, bytes)
    }

    const settle = (isDelivered: boolean) => {
      if (this.#isLatestEntry(entry)) {
        this.dispatch({ kind: 'presenceSettled', member: connectionId, isDelivered })
      }
    }

    this.transport.sendUnordered(entry.member, bytes, { priority: 'critical' }).then(
      () => settle(true),
      () => settle(false),
    )
  }

  // ---- the membership machine -------------------------------------------------------------------

  /** Passes an input to the machine, and schedules the `endOfTurn` that must follow it. */
  dispatch(input: Input): void {
    this.#runner.dispatch(input)
    this.#scheduleEndOfTurn()
  }

  #perform(effect: Effect): void {
    switch (effect.kind) {
      case 'ready':
        // The messages that have been waiting are sent then, which must not interrupt the machine.
        return queueMicrotask(() => this.#becomeReady())
      case 'release':
        // The machine has stopped holding this message, so we treat it as if it had just arrived.
        return this.gate.admit(effect.message)
      case 'reject':
        return effect.message.reject(effect.reason)
      case 'publishPresence':
        return this.transport.publishPresence(this.self.presenceVersion, this.self.presence)
      case 'sendDatagrams':
        for (const member of this.members.current) {
          sendDatagram(this.client.links, member, effect.data)
        }
        return
      case 'sendUnreliableFrame':
        return this.transport.sendUnreliable(effect.data)
      case 'dropUnreliable':
        return this.client.dropped('rate-limited')
      default:
        return this.#performForMember(effect)
    }
  }

  #performForMember(effect: Extract<Effect, { member: string }>): void {
    const connectionId = effect.member
    const entry = this.members.entryOf(connectionId)
    if (entry === undefined) {
      return // A listener has closed the room.
    }

    switch (effect.kind) {
      case 'join':
      case 'update':
        this.members.list(entry, effect.state, effect.presence as Fields)
        this.shared.emit(effect.kind, entry.snapshot)
        return

      case 'leave':
        this.members.unlist(entry)
        this.shared.emit('leave', entry.snapshot)
        return

      case 'linkDrained':
        // The member has departed, and nothing more will arrive over its link.
        return this.transport.afterLastFrames(entry.member, () => {})

      case 'forgotten':
        // This is the machine's last effect for the member.
        return this.transport.afterLastFrames(entry.member, () => {
          if (this.#isLatestEntry(entry)) {
            this.members.delete(connectionId)
          }
        })

      case 'sendPresence':
        return this.#sendPresence(entry, effect.as)
    }
  }

  /** False once the entry has been deleted, or replaced because its member has joined again. */
  #isLatestEntry(entry: MemberEntry): boolean {
    return this.members.entryOf(entry.member.connectionId) === entry
  }

  // ---- closing ----------------------------------------------------------------------------------
  //
  // A room closes in two steps. `#onClosed` stops receiving at once, while our last messages are
  // still being sent. `onSocketEnded` then stops sending too.

  /**
   * Closes the room for the application at once. The socket stays open for up to a second more,
   * until our last messages have been delivered and `sending` has settled.
   */
  async close(sending?: Promise<void>, error?: WaypostError): Promise<void> {
    if (this.state === 'closed') {
      return
    }

    // Release the room's name first, because a `state` listener may join the room again.
    const leaving = this.activeRoom.leave(Promise.all([this.transport.flush(), sending]))
    this.stateChanged('closed', error)
    await leaving
  }

  #onClosed(error: WaypostError): void {
    this.hostTracker.onSocketLost()
    this.members.clear()
    this.#runner.dispatch({ kind: 'close' })
    queueMicrotask(() => this.#runner.stop())
    this.transport.stopReceiving()
    this.channels.close(error)
    this.client.features?.membersChanged()
  }

  /** Called by `activeRoom` when the socket has closed for good, so nothing more can be sent. */
  onSocketEnded(error: WaypostError): void {
    // If a failure has made us leave, `error` says only that we have left.
    this.transport.end(this.shared.error ?? error)
  }
}
