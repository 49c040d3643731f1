// The configuration, inputs and effects of the client's side of a room (machine.ts).
//
// The host (client/rooms/room-connection.ts) owns the WebSockets, and identifies each one by a
// number. Members are identified by their connection ids.

import type { DropReason } from '../../core/base/drops.ts'
import type { Random } from '../../core/base/machine-interface.ts'
import type { SocketEffect, SocketEnd, SocketInput } from '../../core/reconnecting-socket/types.ts'
import type { JoinFrame, Mark } from '../../core/wire/frames.ts'
import type { KnownMember, RosterEvent } from './roster.ts'

export interface RoomClientConfig {
  /** Our peer id. */
  readonly peer: Uint8Array
  /** Identifies this endpoint. In base64url, it is our connection id. */
  readonly session: Uint8Array
  /**
   * Proves to the edge that the session is ours. Other members see the session id, but never this
   * secret.
   */
  readonly sessionSecret: Uint8Array
  /** What the others verify our frames with. A `setCredentials` input replaces them. */
  readonly credentials?: Uint8Array | undefined
  /** What we publish in the roster at first. */
  readonly metadata: Uint8Array
  readonly random: Random
  /**
   * The machine gives up if the first join takes longer than this. Once it has joined, it retries
   * forever.
   */
  readonly firstJoinWithinMs: number
  /**
   * If true, a member that loses its socket departs immediately, and the log is not replayed. This
   * suits features that use a room only to find peers.
   */
  readonly dropsLostMembers?: boolean
  /** True if the member says on a direct link that it is online, so the room need not check. */
  readonly hearsDirectly: (member: KnownMember) => boolean
}

export type RoomClientInput =
  | SocketInput
  | { readonly kind: 'socketMessage'; readonly socket: number; readonly bytes: Uint8Array }
  /** Relays a link's frame to a member. */
  | { readonly kind: 'relay'; readonly to: string; readonly payload: Uint8Array }
  /** Asks the room to disconnect this member unless it shows a sign of life within seconds. */
  | { readonly kind: 'probe'; readonly to: string }
  /** Sends a frame to all members, without any guarantee of delivery. */
  | { readonly kind: 'broadcast'; readonly payload: Uint8Array }
  /**
   * Adds a frame to the room's log, which the event `appended` confirms. The frame is dropped if we
   * are not in the room, or lose the socket before it is sent.
   */
  | { readonly kind: 'append'; readonly mark: Mark; readonly payload: Uint8Array }
  /** The join carries this frame to a small room's members, or to our parent. Set it before `start`. */
  | { readonly kind: 'setHello'; readonly hello: Uint8Array }
  /** This must precede the socket's `start` input, because credentials are fixed until we leave. */
  | { readonly kind: 'setCredentials'; readonly credentials: Uint8Array }
  /** Replaces our metadata in the roster. */
  | { readonly kind: 'setMetadata'; readonly metadata: Uint8Array }
  /**
   * The browser's `pagehide` event: the page is being closed or put into the back/forward cache,
   * and not just hidden in a tab. We leave the room, and rejoin if the page resumes.
   */
  | { readonly kind: 'pageHidden' }
  /** The page is about to be frozen. We close the socket first, in a way that keeps our place. */
  | { readonly kind: 'pageFrozen' }
  /** The current microtask has ended, so the frames collected during it can be sent. */
  | { readonly kind: 'endOfTurn' }
  | { readonly kind: 'wake' }
  | { readonly kind: 'leave' }

export type RoomClientEffect =
  | SocketEffect
  /** The room has sent a new pass, with which later sockets can be opened. */
  | { readonly kind: 'passRenewed'; readonly pass: string }
  | {
      readonly kind: 'openSocket'
      readonly socket: number
      readonly join: JoinFrame
      readonly pass: string
    }
  | { readonly kind: 'sendMessage'; readonly socket: number; readonly message: Uint8Array }
  /**
   * The edge has banned this peer for `retryAfterMs`, or indefinitely if that is 0. An `ended`
   * event follows.
   */
  | { readonly kind: 'banned'; readonly retryAfterMs: number }
  | RoomEvent

/** The effects that tell the rest of the client what has happened in the room. */
export type RoomEvent =
  /** We are in the room and have the roster. If `isHelloSent`, our hello was forwarded. */
  | { readonly kind: 'entered'; readonly isRejoin: boolean; readonly isHelloSent: boolean }
  /** We have lost our socket, and are reconnecting. */
  | Extract<SocketEffect, { kind: 'interrupted' }>
  | RosterEvent
  /** The log has our broadcast with this number. */
  | { readonly kind: 'appended'; readonly number: number }
  /** While we were away, members may have come and gone of whom the edge can no longer tell us. */
  | { readonly kind: 'gap' }
  /** We exceeded a rate limit, and the room dropped one of our messages. */
  | { readonly kind: 'rateLimited' }
  | { readonly kind: 'drop'; readonly reason: DropReason }
  /** We have left, or cannot join. This is the last event. */
  | { readonly kind: 'ended'; readonly reason: EndReason }

export type RoomEventOf<Kind extends RoomEvent['kind']> = Extract<RoomEvent, { kind: Kind }>

export type EndReason = 'left' | SocketEnd
