// The inputs and effects of a room's outbox (outbox.ts), which sends our reliable messages.
//
// A message travels over the links to its recipients, or as a frame in the room's log, which the
// edge keeps. The outbox only makes the decisions, and its host carries them out. For the log, the
// host first *seals* the frame (encrypts and signs it), and then *appends* it.
//
// The same few fields identify things throughout:
//
//   member         a member of the room, by its connection id
//   sendId         one call to send. The host chooses it, and gets it back in `settled`.
//   priorityIndex  a priority, as an index into `PRIORITIES`
//   number         a room-wide message, by its position among ours of the same priority
//   attemptId      one attempt to seal and append a message, which may need several

import type { LoggedMessage } from './messages.ts'
import type { LinkMessage } from './outbox-members.ts'
import type { SendRequest } from './outbox-state.ts'

/** The result of sending a message over the link to one member. */
export type LinkOutcome =
  | 'delivered'
  /** The member does not want the message. */
  | 'rejected'
  /** The member did not know that we are in the room. */
  | 'absent'
  /** The member may or may not have the message. */
  | 'failed'

export type OutboxInput =
  /** Sends a room-wide message. */
  | ({ readonly kind: 'sendAll' } & SendRequest)
  | ({ readonly kind: 'sendTo'; readonly member: string } & SendRequest)
  /** The caller has stopped waiting for the result. The message may still arrive. */
  | { readonly kind: 'cancel'; readonly sendId: number }
  /** A member is in the room. A new `membershipId` means that it has left and joined again. */
  | { readonly kind: 'memberAdded'; readonly member: string; readonly membershipId: string }
  /** `hasTimedOut` is true if the member did not reconnect in time. */
  | { readonly kind: 'memberRemoved'; readonly member: string; readonly hasTimedOut?: boolean }
  /**
   * Whether the room has members that we have blocked. They hold the room key too, and so could
   * read whatever we put into the log.
   */
  | { readonly kind: 'blockedChanged'; readonly hasBlocked: boolean }
  /** Whether our socket is in the room. */
  | { readonly kind: 'online'; readonly isOnline: boolean }
  /** The outcome of `sendByLink`. */
  | { readonly kind: 'linkSettled'; readonly message: LinkMessage; readonly outcome: LinkOutcome }
  /** The answer to `seal`. */
  | { readonly kind: 'sealed'; readonly attemptId: number; readonly frame: Uint8Array }
  /** The edge has confirmed an `append`. */
  | { readonly kind: 'appended'; readonly attemptId: number }
  /** The edge has dropped something that we sent, because we exceeded its rate limit. */
  | { readonly kind: 'rateLimited' }
  /**
   * We are about to leave the room. Our links will close, so any message that a member still lacks
   * must go to the log now.
   */
  | { readonly kind: 'closing' }
  | { readonly kind: 'wake' }

/** The result of one call to send. */
export type SendOutcome = SendSuccess | SendFailure

/** Why the call may resolve. */
type SendSuccess =
  /** A member has received the message. */
  | 'member'
  /** The edge has received the message. */
  | 'edge'
  /** Nobody else is in the room, so there is nothing to deliver. */
  | 'empty'

type SendFailure =
  /** Nobody confirmed the message. */
  | 'unreachable'
  /** Too many earlier sends are still waiting. */
  | 'queue-full'

/** Asks the host to encrypt and sign a frame for the log. */
export type SealEffect = LoggedMessage & {
  readonly kind: 'seal'
  readonly attemptId: number
  /** The message's priority. Each priority is numbered and ordered separately. */
  readonly priorityIndex: number
  readonly number: number
  /** True if the frame must be encrypted under a key that no former member holds. */
  readonly withoutFormerMembers: boolean
}

export type OutboxEffect =
  | { readonly kind: 'sendByLink'; readonly message: LinkMessage; readonly bytes: Uint8Array }
  | SealEffect
  /** Append a loss notice, so that members which lack this message report it as missed. */
  | { readonly kind: 'reportLoss'; readonly priorityIndex: number; readonly number: number }
  /** The frames that are being sealed are no longer needed. */
  | { readonly kind: 'cancelSeals' }
  /** Send the frame to the edge, which adds it to the log. */
  | { readonly kind: 'append'; readonly attemptId: number; readonly frame: Uint8Array }
  /** The result of the send with this id. */
  | { readonly kind: 'settled'; readonly sendId: number; readonly outcome: SendOutcome }
