// Inputs and effects of the machine for a client in a room.

import type { DropReason } from '../../base/drops.ts'
import type { Random } from '../../base/machine-interface.ts'
import type { SocketEffect, SocketEnd, SocketInput } from '../../reconnecting-socket/reconnecting-socket.ts'
import type { JoinFrame } from '../../wire/frames.ts'
import type { KnownMember, RosterChange } from './roster.ts'

export interface RoomClientConfig {
  readonly peer: Uint8Array
  readonly session: Uint8Array
  /** Proves our session to the edge. Members see only the session. */
  readonly sessionSecret: Uint8Array
  readonly metadata: Uint8Array
  readonly random: Random
  /** The machine gives up if the first join takes longer. After it, the machine never gives up. */
  readonly firstJoinWithinMs: number
  /** True: a member that loses its socket departs at once, without a grace period. For features that only look for peers in a room. */
  readonly dropsLostMembers?: boolean
}

export type RoomClientInput =
  | SocketInput
  | { readonly kind: 'socketMessage'; readonly socket: number; readonly bytes: Uint8Array }
  /** Relays bytes to a member. The machine keeps them, and writes over the `PAYLOAD_AT` bytes before them in their buffer. */
  | { readonly kind: 'relay'; readonly to: string; readonly payload: Uint8Array }
  | { readonly kind: 'signal'; readonly to: string; readonly payload: Uint8Array }
  /** The room confirms a broadcast with its token, unless that is 0. */
  | { readonly kind: 'broadcast'; readonly token: number; readonly payload: Uint8Array }
  | { readonly kind: 'describe'; readonly metadata: Uint8Array }
  /** Our direct link to the member is alive, or no longer is. */
  | { readonly kind: 'linked'; readonly connectionId: string; readonly isLinked: boolean }
  /** The member has told us over its link that it left. This counts only while the edge does not show it. */
  | { readonly kind: 'forget'; readonly connectionId: string }
  /** The page is being closed or put into the back/forward cache. We leave, and join again if it ever runs again. */
  | { readonly kind: 'pageHidden' }
  /** The end of a microtask. Frames that were collected can be sent. */
  | { readonly kind: 'endOfTurn' }
  | { readonly kind: 'wake' }
  | { readonly kind: 'leave' }

export type RoomClientEffect =
  | SocketEffect
  | { readonly kind: 'passRenewed'; readonly pass: string }
  | { readonly kind: 'openSocket'; readonly socket: number; readonly join: JoinFrame; readonly pass: string }
  | { readonly kind: 'sendMessage'; readonly socket: number; readonly message: Uint8Array }
  /** The client is in the room and knows its members. `again`: it reconnected. `greeted`: the members received the hello of our join. */
  | { readonly kind: 'entered'; readonly again: boolean; readonly greeted: boolean }
  | Exclude<RosterChange, { kind: 'arrived' }>
  /** `hello`: the first message of the newcomer's handshake, in small rooms. */
  | { readonly kind: 'arrived'; readonly member: KnownMember; readonly hello?: Uint8Array }
  | {
      readonly kind: 'heard'
      readonly as: 'relay' | 'signal' | 'broadcast'
      readonly from: KnownMember
      readonly payload: Uint8Array
    }
  | BroadcastReport
  | { readonly kind: 'drop'; readonly reason: DropReason }
  /** The edge blocks this peer for this time. 0: until an administrator ends it. `ended` follows. */
  | { readonly kind: 'blocked'; readonly retryAfterMs: number }
  /** The client left, or cannot join. This is the last effect. */
  | { readonly kind: 'ended'; readonly reason: EndReason }

/** What the room says about broadcasts. */
export type BroadcastReport =
  | { readonly kind: 'accepted'; readonly token: number }
  /** The member reads too slowly, so the room may not have sent it our frames. */
  | { readonly kind: 'skipped'; readonly member: string }
  /** We exceeded a rate limit, and the room dropped one of our messages. */
  | { readonly kind: 'throttled' }
  /** A visitor may have come and gone while we were cut off. We will never get what it sent. */
  | { readonly kind: 'missedVisitor' }

export type EndReason = 'left' | SocketEnd
