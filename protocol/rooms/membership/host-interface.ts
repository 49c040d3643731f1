// The inputs and effects of the machine that tracks a room's members and presence (machine.ts). Its
// host is client/rooms/app-room.ts.
//
// A member has *arrived* when the edge's roster lists it. It is announced to the application, with
// `join`, once its presence is known. Until then its messages are held. `Message` is the host's
// type for those, which the machine never looks into.

import type { Rejection } from '../../core/wire/frame-registry.ts'

/** Identifies one tab or process of a peer. */
type ConnectionId = string

export type MemberState =
  /** In the roster, but not announced yet. */
  | 'arriving'
  | 'connected'
  /** It has lost its socket, and keeps its place for a while. */
  | 'reconnecting'
  /** `leave` has been emitted, but its last messages may still come. */
  | 'left'

export interface MemberArrival {
  readonly kind: 'arrived'
  readonly member: ConnectionId
  /** The peer id, which all tabs of one peer share. */
  readonly peer: string
  readonly userId?: string | undefined
  readonly isReachable: boolean
  /** False if the member is a guest, or lacks the right to have presence. */
  readonly hasPresence: boolean
}

export interface ReceivedPresence {
  readonly kind: 'presence'
  readonly member: ConnectionId
  readonly version: number
  readonly presence: object
  readonly source: 'link' | 'edge'
}

export type MembershipInput<Message> =
  | MemberArrival
  /**
   * The member is about to join again. If its previous visit has not been announced yet, that must
   * happen now, before the new one replaces it.
   */
  | { readonly kind: 'rejoining'; readonly member: ConnectionId }
  /** The member has lost its socket, or has a new one. */
  | { readonly kind: 'reachChanged'; readonly member: ConnectionId; readonly isReachable: boolean }
  /** The member is no longer in the roster. It has left deliberately, or was removed. */
  | { readonly kind: 'departed'; readonly member: ConnectionId; readonly isDeliberate: boolean }
  /** The member's user, rights or path have changed. */
  | { readonly kind: 'detailsChanged'; readonly member: ConnectionId }
  /** The member has sent us something, such as its card. */
  | { readonly kind: 'signOfLife'; readonly member: ConnectionId }
  /** We have entered or re-entered the room, and have its roster. */
  | { readonly kind: 'entered' }
  /** Our socket is lost, so we are not notified of new members. */
  | { readonly kind: 'interrupted' }
  | ReceivedPresence
  /** The outcome of a `sendPresence` effect that asked for a reliable message. */
  | {
      readonly kind: 'presenceSettled'
      readonly member: ConnectionId
      readonly isDelivered: boolean
    }
  /** `otherSenders` counts the members that have recently sent presence or unreliable frames. */
  | { readonly kind: 'ownPresenceChanged'; readonly otherSenders: number }
  /** The application wants to send an unreliable broadcast. */
  | { readonly kind: 'sendUnreliable'; readonly data: Uint8Array; readonly otherSenders: number }
  /** A message from a sender that is unknown or still arriving. */
  | {
      readonly kind: 'hold'
      readonly member: ConnectionId
      readonly message: Message
      readonly bytes: number
      /** True if the sender has joined again, and we know only its earlier stay. */
      readonly isOfLaterStay?: boolean
    }
  /**
   * The host sends this after a batch of inputs, so that presence goes out only once for the whole
   * batch.
   */
  | { readonly kind: 'endOfTurn' }
  /** The time has reached the machine's `wakeAtMs`. */
  | { readonly kind: 'wake' }
  /** We are leaving the room, so all held messages are refused. */
  | { readonly kind: 'close' }

export type MembershipEffect<Message> =
  | {
      readonly kind: 'join' | 'update'
      readonly member: ConnectionId
      readonly state: 'connected' | 'reconnecting'
      readonly presence: object
    }
  /**
   * Nothing more will arrive over the member's link. A removed member gets `linkDrained`, `leave`
   * and `forgotten` together. One that left deliberately, or before it was announced, gets `leave`
   * first, and the other two once its last messages could have arrived.
   */
  | { readonly kind: 'linkDrained'; readonly member: ConnectionId }
  | { readonly kind: 'leave'; readonly member: ConnectionId }
  /** The last effect for the member. */
  | { readonly kind: 'forgotten'; readonly member: ConnectionId }
  /** The room is ready. */
  | { readonly kind: 'ready' }
  /** Send our presence over the member's link. A `message` is reliable, and a `datagram` is not. */
  | {
      readonly kind: 'sendPresence'
      readonly member: ConnectionId
      readonly as: 'datagram' | 'message'
    }
  /** Write our presence into our entry in the edge's roster. */
  | { readonly kind: 'publishPresence' }
  /** Send this unreliable broadcast over the link to each member. */
  | { readonly kind: 'sendDatagrams'; readonly data: Uint8Array }
  /** Send this unreliable broadcast to the edge, which forwards it to all members. */
  | { readonly kind: 'sendUnreliableFrame'; readonly data: Uint8Array }
  /** The unreliable broadcast exceeds our rate, and is not sent. */
  | { readonly kind: 'dropUnreliable' }
  /** The host should process this held message as if it had just arrived. */
  | { readonly kind: 'release'; readonly message: Message }
  /** The host should tell the sender that this message will not be delivered. */
  | { readonly kind: 'reject'; readonly message: Message; readonly reason: Rejection }
