// The inputs and effects of the machine that tracks a room's members and presence (machine.ts).
//
// A member has *arrived* when the edge's *roster* lists it. It is announced to the application,
// with `join`, once its presence is known. Until then its messages are *held*. `Message` is the
// host's type for those, which the machine never looks into.

import type { Rejection } from '../../wire/frame-registry.ts'

export type MemberState = 'arriving' | 'connected' | 'reconnecting' | 'left'

export interface MemberArrival {
  readonly kind: 'arrived'
  readonly member: string
  readonly peer: string
  readonly userId?: string | undefined
  readonly isReachable: boolean
  /** False if the member is a guest, or lacks the right to have presence. */
  readonly hasPresence: boolean
}

export interface ReceivedPresence {
  readonly kind: 'presence'
  readonly member: string
  readonly version: number
  readonly presence: object
  readonly source: 'link' | 'edge'
}

/** Members are identified by their connection ids. */
export type MembershipInput<Message> =
  | MemberArrival
  /**
   * The member is about to join again. If its previous visit has not been announced yet, that must
   * happen now, before the new one replaces it.
   */
  | { readonly kind: 'rejoining'; readonly member: string }
  /** The member has lost its socket, or has a new one. */
  | { readonly kind: 'reachChanged'; readonly member: string; readonly isReachable: boolean }
  /** `hasLeft` is true if the member left deliberately, rather than being removed. */
  | { readonly kind: 'departed'; readonly member: string; readonly hasLeft: boolean }
  /** The member's user, rights or path have changed. */
  | { readonly kind: 'detailsChanged'; readonly member: string }
  /** The member has sent us something, such as a step of a handshake. */
  | { readonly kind: 'signOfLife'; readonly member: string }
  /** We have entered or re-entered the room, and have its roster. */
  | { readonly kind: 'entered' }
  /** Our socket is lost, so we are not notified of new members. */
  | { readonly kind: 'interrupted' }
  | ReceivedPresence
  /** The outcome of a `sendPresence` effect that asked for a reliable message. */
  | { readonly kind: 'presenceSettled'; readonly member: string; readonly isDelivered: boolean }
  /** `otherSenders` counts the members that have recently sent presence or unreliable frames. */
  | { readonly kind: 'ownPresenceChanged'; readonly otherSenders: number }
  /** Our entry in the roster must be sealed with a newer key. */
  | { readonly kind: 'resealPresence' }
  /** The application wants to send an unreliable broadcast. */
  | { readonly kind: 'sendUnreliable'; readonly data: Uint8Array; readonly otherSenders: number }
  /** A message from a sender that is unknown or still arriving. */
  | {
      readonly kind: 'hold'
      readonly member: string
      readonly message: Message
      readonly bytes: number
    }
  /**
   * The host sends this after a batch of inputs, so that presence goes out only once for the whole
   * batch.
   */
  | { readonly kind: 'endOfTurn' }
  | { readonly kind: 'wake' }
  | { readonly kind: 'close' }

export type MembershipEffect<Message> =
  | {
      readonly kind: 'join' | 'update'
      readonly member: string
      readonly state: 'connected' | 'reconnecting'
      readonly presence: object
    }
  /**
   * Nothing more will arrive over the member's link. This effect precedes `leave`, unless the
   * member left deliberately.
   */
  | { readonly kind: 'linkDrained'; readonly member: string }
  | { readonly kind: 'leave'; readonly member: string }
  /** The last effect for the member. */
  | { readonly kind: 'forgotten'; readonly member: string }
  /** `join()` may resolve. */
  | { readonly kind: 'ready' }
  /** Send our presence over the member's link. A `message` is reliable, and a `datagram` is not. */
  | { readonly kind: 'sendPresence'; readonly member: string; readonly as: 'datagram' | 'message' }
  /** Write our presence into our entry in the edge's roster. */
  | { readonly kind: 'publishPresence' }
  /** An unreliable broadcast goes over the links, goes to the edge as one frame, or is dropped. */
  | { readonly kind: 'sendDatagrams' | 'sendUnreliableFrame'; readonly data: Uint8Array }
  | { readonly kind: 'dropUnreliable' }
  /** The host should process this held message as if it had just arrived. */
  | { readonly kind: 'release'; readonly message: Message }
  | { readonly kind: 'refuse'; readonly message: Message; readonly reason: Rejection }
