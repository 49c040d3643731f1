// Peers and their presence, as rooms and shared documents show them to an application.

import type {
  DeclaredClaims,
  DeclaredPresence,
  DeclaredUser,
  PartialPresence,
} from '../../../protocol/core/base/declarations.ts'
import type { Handle, HandleEvents, ListenerOptions } from './handles.ts'

/**
 * A client's public id. It is the hash of the client's public key, so no other client can claim it.
 */
export type PeerId = string

/** How a message travelled: directly to the peer, through the edge, or into the peer's mailbox. */
export type Via = 'direct' | 'relay' | 'mailbox'

/** A peer that can receive messages. The peer has proved that it owns the key behind its id. */
export interface Contact {
  readonly id: PeerId
  /**
   * Set by your server, in the peer's token or by `authorize`. The peer cannot choose it. It is
   * undefined only for a guest, whose token names no user, and on an open edge.
   */
  readonly userId?: string | undefined
  /**
   * Set by your server, in the same way as `userId`. Claims apply to a room, so senders on
   * `waypost.channel()` never have any.
   */
  readonly claims?: Readonly<DeclaredClaims> | undefined
}

/**
 * A recipient. A `Peer` addresses that one tab. A peer id or a `userId` addresses all of the
 * recipient's tabs and devices: on a room's channel those in the room, and on `waypost.channel()`
 * also those that are offline. Requests, streams and files go to one connected tab.
 *
 * Your own tab gets a message or a request only if you name that very tab on a room's channel, as
 * `room.self` does.
 *
 * `send()`, `sendFile()` and a call's `share()` also take a list. An empty list means nobody. A
 * recipient that is listed twice, or is a `Peer` whose id or user is listed too, counts once.
 */
export type To = Contact | PeerId | { readonly userId: string }

/** A `Contact` whose user the edge has named. */
type PeerContact = Contact & DeclaredUser

/**
 * A snapshot of anyone in a room: one of its `peers`, its `host`, or your own `self`. A peer with
 * several tabs in the room appears once for each tab. If you declare `Logins` as required, it has a
 * `userId`.
 */
export interface Peer<Presence extends object = DeclaredPresence> extends PeerContact {
  /** Unique for each tab. Use it as the React key. */
  readonly connectionId: string
  /** True for this very tab, and false for your other tabs. */
  readonly isSelf: boolean
  /**
   * True for your server, which joins a room for about a second to deliver `backend.send()`. It has
   * no `claims` and never becomes the host. It can read the room like any peer, and the edge
   * decides who has this mark, so keep such a peer in any list that tells users who can read along.
   */
  readonly isServer: boolean
  /**
   * The state that the peer shares with the room, such as its name or cursor. The peer chooses it,
   * so do not trust it.
   *
   * Each field is optional, because a room also lists those who can read it but show no presence:
   * a peer without the right `presence`, a program that has set none, or a peer whose presence has
   * not arrived within ten seconds. Your server has none either.
   */
  readonly presence: PartialPresence<Presence>
}

/** How this tab reaches another peer. */
export interface Reachability {
  /** Whether the peer can be reached at the moment. */
  readonly state: PeerState
  /**
   * Undefined while the peer cannot be reached. `waypost.status().links` has the current round-trip
   * time.
   */
  readonly via: Via | undefined
}

/**
 * `reconnecting` means that the peer is currently unreachable, both through the edge and directly.
 * Messages to it are queued.
 */
export type PeerState = 'connected' | 'reconnecting'

/** One of the `peers` of a room or a document: a `Peer` with its `state` and `via`. */
export type RoomPeer<Presence extends object = DeclaredPresence> = Peer<Presence> & Reachability

/** Your own entry in a room or a document. */
export interface RoomSelf<Presence extends object = DeclaredPresence>
  extends Contact,
    Pick<Peer, 'connectionId' | 'isSelf' | 'isServer'> {
  /** Your own presence, in which required fields are always there. */
  readonly presence: Presence
}

/**
 * The members through which a room shows who is there, and in what state. A private document is in
 * no room, and has them too. Only those who may enter can see the presence.
 */
export interface PresenceScope<Presence extends object = DeclaredPresence>
  extends Pick<Handle, 'state'> {
  /** Everyone else who is here, with their presence. Each change produces a new array. */
  readonly peers: readonly RoomPeer<Presence>[]
  /**
   * You, as the others see you. Each change produces a new object. It is undefined at first, and
   * in a private document it may lack its `userId` until the edge has been reached.
   */
  readonly self: RoomSelf<Presence> | undefined
  /** Your own presence, which the others see as `peer.presence`. */
  readonly presence: Presence
  /**
   * Merges the changes into your presence. Updates are throttled, so you can call this as often as
   * you like.
   *
   * @throws {WaypostError} `too-large` above 960 bytes in a room, or 60 KiB in a private document.
   * @example
   * addEventListener('pointermove', ({ x, y }) => room.updatePresence({ cursor: { x, y } }), {
   *   signal: room.signal,
   * })
   */
  updatePresence(changes: Partial<Presence>): void
  /** Listens to changes of peers or presence, and returns a function that removes the listener. */
  readonly on: (
    event: keyof PresenceEvents,
    listener: () => void,
    options?: ListenerOptions,
  ) => () => void
}

/** The events about presence, which rooms and shared documents have in common. */
export interface PresenceEvents<Presence extends object = DeclaredPresence> extends HandleEvents {
  /** A peer was added to `peers`. */
  join(peer: RoomPeer<Presence>): void
  /** A peer left, lost its access, or lost its connection. */
  leave(peer: RoomPeer<Presence>): void
  /** A peer's `presence`, `state`, `via` or user changed. */
  update(peer: RoomPeer<Presence>): void
  /** Your own `presence` or `self` changed, through this handle or another one. */
  presence(presence: Presence): void
}
