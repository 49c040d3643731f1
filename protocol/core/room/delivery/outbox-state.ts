// The messages to the whole room that an outbox (outbox.ts) still keeps, with some queries on them.
//
// Such a message can reach a member in two ways: as a *copy* over our link to that member, or as a
// *frame* in the room's log, which the edge passes on to everyone. Each priority is a *stream*, in
// which the messages have consecutive numbers.

import { memberStream, type OutboxMember } from './outbox-members.ts'

export interface SendRequest {
  /** Identifies the call, and is passed back with its outcome. Tokens count up from 1. */
  readonly token: number
  /** The index of the message's priority in `PRIORITIES`. */
  readonly stream: number
  readonly data: Uint8Array
}

/** A room-wide message that some member may still lack. */
export interface RetainedMessage extends SendRequest {
  readonly number: number
  readonly sentAtMs: number
  /**
   * - `log`: the message goes straight to the log.
   * - `copies`: every member is sent a copy, and the log gets the message if one of them fails.
   * - `copiesOnly`: the same, but the log never gets the content, only a frame without it. The
   *   message is too large for a frame, or would add to a backlog.
   */
  readonly route: 'log' | 'copies' | 'copiesOnly'
  /** The members that were sent a copy, and have neither accepted nor rejected it. */
  readonly unconfirmed: Map<OutboxMember, 'pending' | 'failed'>
  /**
   * The members to which an earlier *addressed* message (one for that member alone) was still on
   * its way, each with that message's serial number. This message must not overtake it.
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

/** True if every member was sent a copy. */
export function isCopied(message: RetainedMessage): boolean {
  return message.route !== 'log'
}

/** Our room-wide messages of one priority. */
export interface OutgoingStream {
  /** The number of the newest message. */
  lastNumber: number
  /** The retained messages up to this number must go to the log. */
  dueNumber: number
  /** The next frame names this number as its predecessor, so that members wait for it. */
  loggedNumber: number
  /** By number, oldest first. */
  readonly retained: Map<number, RetainedMessage>
}

/** Has the log writer append the retained messages up to this number. */
export function markDue(stream: OutgoingStream, number: number): void {
  stream.dueNumber = Math.max(stream.dueNumber, number)
}

/** Makes the members wait for this number before later frames, and report it if it never comes. */
export function markLogged(stream: OutgoingStream, number: number): void {
  stream.loggedNumber = Math.max(stream.loggedNumber, number)
}

/** Returns the members that still await both their copy and an earlier addressed message. */
export function membersAwaitingAddressed(message: RetainedMessage): OutboxMember[] {
  const remaining: OutboxMember[] = []

  for (const [member, serial] of message.mustFollow) {
    const { answeredSerial } = memberStream(member, message.stream)
    if (message.unconfirmed.get(member) === 'pending' && answeredSerial < serial) {
      remaining.push(member)
    }
  }

  return remaining
}

/** True if anyone but this member may lack the message, which is undefined once nobody needs it. */
export function othersMayLack(message: RetainedMessage | undefined, member: string): boolean {
  if (message === undefined) {
    return false
  }

  const unconfirmed = [...message.unconfirmed.keys()]
  return !isCopied(message) || unconfirmed.some(({ id }) => id !== member)
}

export function hasPendingCopy({ unconfirmed }: RetainedMessage): boolean {
  return [...unconfirmed.values()].includes('pending')
}

export function hasFailedCopy({ unconfirmed }: RetainedMessage): boolean {
  return [...unconfirmed.values()].includes('failed')
}
