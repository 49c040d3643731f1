// The messages to the whole room that an outbox (outbox.ts) still keeps, with some queries on them.
//
// Such a message can reach a member in two ways: as a *copy* over our link to that member, or as a
// *frame* in the room's log, which the edge passes on to everyone. Each priority is a *sequence*,
// in which the messages have consecutive numbers.
//
// A message for one member alone is *addressed*. A *serial* gives the order in which messages of
// either kind were sent over a member's link.

import { memberSequence, type OutboxMember } from './outbox-members.ts'

export interface SendRequest {
  /** Identifies the call, and is passed back with its outcome. Send ids count up from 1. */
  readonly sendId: number
  /** The index of the message's priority in `PRIORITIES`. */
  readonly priorityIndex: number
  readonly data: Uint8Array
}

/**
 * How a room-wide message travels:
 * - `log`: the message goes straight to the log.
 * - `copies`: every member is sent a copy, and the log gets the message if one of them fails.
 * - `copiesOnly`: the message is too large for a frame, or some member's link has a backlog.
 *   Every member is sent a copy, and the log gets at most a frame without the content.
 */
export type MessageRoute = 'log' | 'copies' | 'copiesOnly'

/** A copy is `pending` while the link still carries it. */
export type UnconfirmedCopy = 'pending' | 'failed'

/** A room-wide message that some member may still lack. */
export interface RetainedMessage extends SendRequest {
  readonly number: number
  readonly sentAtMs: number
  readonly route: MessageRoute
  /** The members that were sent a copy, and have neither accepted nor rejected it. */
  readonly unconfirmed: Map<OutboxMember, UnconfirmedCopy>
  /**
   * The addressed messages that were still on their way when this one was sent, and that it must
   * not overtake. Maps each member to the serial of the last one.
   */
  readonly mustFollow: ReadonlyMap<OutboxMember, number>

  // The remaining fields belong to log-writer.ts.

  /**
   * The number of the frame before this one in the log. It is set by the first attempt to append
   * the message, and later attempts reuse it.
   */
  previous?: number
  /** The id of the current attempt to append it. */
  attemptId?: number | undefined
}

/** False on the route `log`, where only a member that awaits an addressed message gets a copy. */
export function isCopiedToAll(message: RetainedMessage): boolean {
  return message.route !== 'log'
}

/** Our room-wide messages of one priority. */
export interface OutgoingSequence {
  /** The number of the newest message. */
  lastNumber: number
  /** The retained messages up to this number must go to the log. */
  dueNumber: number
  /**
   * The highest number that we have tried to append to the log, or have given up on. The next frame
   * names it as its predecessor, so that members wait for it.
   */
  loggedNumber: number
  /** By number, oldest first. */
  readonly retained: Map<number, RetainedMessage>
}

/** Asks the log writer to append the retained messages up to this number. */
export function markDue(sequence: OutgoingSequence, number: number): void {
  sequence.dueNumber = Math.max(sequence.dueNumber, number)
}

/** Makes the members wait for this number before later frames, and report it if it never comes. */
export function markLogged(sequence: OutgoingSequence, number: number): void {
  sequence.loggedNumber = Math.max(sequence.loggedNumber, number)
}

/** Returns the members that still await both their copy and an earlier addressed message. */
export function membersAwaitingAddressed(message: RetainedMessage): OutboxMember[] {
  const remaining: OutboxMember[] = []

  for (const [member, serial] of message.mustFollow) {
    // Once the member has answered a serial, no earlier message can still be on its way.
    const { answeredSerial } = memberSequence(member, message.priorityIndex)
    if (message.unconfirmed.get(member) === 'pending' && answeredSerial < serial) {
      remaining.push(member)
    }
  }

  return remaining
}

/**
 * True if a member other than `member` may lack the message. Pass undefined for a message that is
 * no longer retained.
 */
export function othersMayLack(message: RetainedMessage | undefined, member: string): boolean {
  if (message === undefined) {
    return false
  }

  const unconfirmed = [...message.unconfirmed.keys()]
  return !isCopiedToAll(message) || unconfirmed.some(({ id }) => id !== member)
}

export function hasPendingCopy({ unconfirmed }: RetainedMessage): boolean {
  return [...unconfirmed.values()].includes('pending')
}

export function hasFailedCopy({ unconfirmed }: RetainedMessage): boolean {
  return [...unconfirmed.values()].includes('failed')
}
