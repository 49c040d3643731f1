// A room as an application sees it, with its options and its events.
//
// An application can declare its own `Presence`, `Channels` and `Logins` by augmenting the module
// 'waypost'. The `Declared…` types look up those declarations, and are permissive without them. For
// example, `& DeclaredLogin` makes `claims` a required field if every login has them.

import type {
  AnyPresence,
  ChannelName,
  DeclaredLogin,
  DeclaredMessage,
  DeclaredPresence,
  DeclaredReply,
  InitialPresence,
  NameArgument,
  PartialPresence,
} from '../../../protocol/core/base/declarations.ts'
import type { ChannelOptions, RoomChannel } from './channels.ts'
import type { Handle, HandleOptions, On } from './handles.ts'
import type {
  Contact,
  Peer,
  PeerState,
  PresenceEvents,
  PresenceScope,
  RoomPeer,
  RoomSelf,
} from './peers.ts'

/**
 * A room, as returned by `waypost.room()`. It lists the other peers with their presence,
 * and has channels for talking to them. Without a type argument, this accepts any kind of room.
 */
export interface Room<Presence extends object = AnyPresence>
  extends Handle,
    Omit<PresenceScope<Presence>, 'on'> {
  readonly name: string
  /**
   * Resolves once you have joined. During an outage it keeps waiting, while `state` is `offline`
   * and `error` says why.
   *
   * `peers` then lists those who were there before you, unless they take more than about a second
   * to answer. Such a peer follows with a `join`, so an empty list does not prove that you are
   * alone.
   *
   * @example
   * const { host } = await room.ready
   */
  readonly ready: Promise<ReadyRoom<Presence>>
  /** Everyone else in the room, with their presence. Each change produces a new array. */
  readonly peers: readonly RoomPeer<Presence>[]
  /** `self`, followed by `peers`. Each read returns a new array. */
  readonly everyone: readonly (EnteredRoom<Presence>['self'] | RoomPeer<Presence>)[]
  /**
   * The members that are kept out of `peers`, because their key is not the one that this device has
   * approved for their user. They get none of your messages, but can use the room's document.
   * Their `userId` is what the edge claims, and has not been verified.
   */
  readonly unapproved: readonly (Pick<Peer, 'connectionId'> & Pick<Contact, 'id' | 'userId'>)[]
  /**
   * Your own entry, whose `state` is `connected` while the room is online. Each change produces a
   * new object. It is undefined until you have joined.
   */
  readonly self: EnteredRoom<Presence>['self'] | undefined
  /**
   * The peer that has been connected to the room for the longest time, which may be you. Let it do
   * whatever only one peer should do, such as running a game. The `host` event reports changes.
   * A read-only peer is the host only while no connected peer may send. It is undefined until you
   * have joined.
   *
   * @example
   * if (room.host?.isSelf) await room.channel('game').send('start')
   */
  readonly host: RoomHost<Presence> | undefined
  /**
   * Returns the edge's time in milliseconds since 1970, which is the same for all peers whatever
   * their devices' clocks say. It is accurate to about the network's latency, and never goes back.
   * Until you have joined, it is this device's time. The drift of this device's clock is corrected
   * only while you use it, so the first calls after hours can be less accurate.
   *
   * @example
   * const round = { endsAt: room.now() + 10_000 }
   */
  now(): number
  /**
   * Returns a named channel that everyone in the room shares. The same name returns the same
   * channel.
   *
   * @example
   * const chat = room.channel('chat')
   * chat.on('message', (text, { from }) => console.log(from.id, text))
   */
  channel<Message = unknown, Reply = unknown, Name extends ChannelName = never>(
    name: NameArgument<Name>,
    options?: ChannelOptions<DeclaredMessage<Name, Message>>,
  ): RoomChannel<DeclaredMessage<Name, Message>, DeclaredReply<Name, Reply>, RoomPeer<Presence>>
  /**
   * Adds a listener, and returns a function that removes it.
   *
   * @example
   * room.on('join', (peer) => console.log(`${peer.presence.name} joined`))
   * room.on('leave', (peer) => console.log(`${peer.presence.name} left`))
   */
  readonly on: On<RoomEvents<Presence>>
}

/** A room after `await room.ready`. */
export type ReadyRoom<Presence extends object = AnyPresence> = Room<Presence> &
  EnteredRoom<Presence>

interface EnteredRoom<Presence extends object> {
  readonly self: RoomSelf<Presence> & DeclaredLogin & { readonly state: PeerState | 'closed' }
  readonly host: RoomHost<Presence>
}

/** The options of `waypost.room()`. */
export interface RoomOptions<Presence> extends HandleOptions {
  /** Your initial presence, which the other peers see as `peer.presence`. */
  readonly presence?: InitialPresence<Presence>
  /**
   * Keeps out everyone who does not know it, including the edge. The same name with another
   * password, or with none, is another room, so a wrong password opens an empty one. A client can
   * be in only one of them at a time. Generate it with `crypto.randomUUID()`, because the edge can
   * test guesses offline.
   */
  readonly password?: string | undefined
}

/**
 * The options of `waypost.room()`. They need a `presence` if you have declared required fields,
 * unless this room has a type of its own in which all fields are optional.
 */
export type RoomArguments<Presence> =
  // `Partial<T> extends T` holds if `T` has no required field.
  Partial<DeclaredPresence> extends DeclaredPresence
    ? [options?: RoomOptions<Presence>]
    : Partial<Presence> extends Presence
      ? [options?: RoomOptions<Presence>]
      : [options: RoomOptions<Presence> & { readonly presence: InitialPresence<Presence> }]

/**
 * The host of a room, with the `claims` that it had when it became the host. Pass it as `to` of a
 * message or a request, even if you are the host.
 */
export interface RoomHost<Presence extends object = DeclaredPresence> extends Peer<Presence> {
  /** The host's current presence. Its changes cause no `host` event. */
  readonly presence: PartialPresence<Presence>
  /**
   * Higher than the term of any earlier host of the room, even after the edge has restarted. Terms
   * are not consecutive. A database can compare them, to ignore a host that has been replaced and
   * does not know it yet. Everyone knows the term, so check `from` to see who sent a message.
   * A read-only host only stands in: it may repeat the last term, and peers may see different ones.
   */
  readonly term: number
  /**
   * True if this tab is the host and is connected. When a host loses its connection, `room.host`
   * becomes its successor. If it is alone in the room, only this field changes.
   */
  readonly isSelf: boolean
}

/** The events of `room.on()`. */
export interface RoomEvents<Presence extends object> extends PresenceEvents<Presence> {
  /**
   * A peer was added to `room.peers`. That includes those who were there before you, while the room
   * is not ready yet. The event does not fire again when a peer merely reconnects.
   */
  join(peer: RoomPeer<Presence>): void
  /**
   * A peer left the room, lost its access, or did not come back within the grace period of 30
   * seconds.
   */
  leave(peer: RoomPeer<Presence>): void
  /** A peer's `presence`, `state`, `via` or user changed. */
  update(peer: RoomPeer<Presence>): void
  /**
   * `peers`, `self`, `presence`, `host` or `state` has changed. Use it to draw the room again.
   *
   * @example
   * room.on('change', () => console.log(room.state, room.peers.length))
   */
  change(): void
  /** `room.unapproved` has changed. */
  unapproved(): void
  /**
   * The room has another host or a new term, because the host left, lost its connection or was
   * read-only, or the edge restarted. A host that is alone gets it when it loses its connection,
   * and when it is back.
   */
  host(host: RoomHost<Presence>): void
  /**
   * Some of the peer's room-wide messages may have been lost, because this client was disconnected
   * for too long or fell too far behind. `peer` is undefined if we cannot tell whose
   * messages they were, for example after the edge has restarted.
   *
   * @example
   * room.on('missed', async (peer = room.peers[0]) => {
   *   if (peer) show(await room.channel('history').request('all', { to: peer }))
   * })
   */
  missed(peer: RoomPeer<Presence> | undefined): void
}
