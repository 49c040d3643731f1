// The data that a room's outbox (outbox.ts) keeps about its messages and their recipients, with
// some queries on it. The last section defines the *handover*: the part of this data that is passed
// to the next outbox when we leave the room and join it again.
//
// A *room-wide* message can reach a member in two ways: as a *copy* over our link to that member,
// or as a *frame* in the room's log, which the edge passes on to everyone. A frame without content
// is a *placeholder*, which tells members to wait for their copies. An *addressed* message is for
// one member, and goes over its link.
//
// Each priority is a *stream* with its own order. A *number* counts the room-wide messages of one
// stream, whereas a *serial number* counts everything that we send over links.

import { PRIORITIES } from '../../base/priority-queue.ts'
import { NO_BYTES } from '../../base/units.ts'

export interface SendRequest {
  /** Identifies the call, and is passed back with its outcome. Tokens count up from 1. */
  readonly token: number
  /** The index of the message's priority in `PRIORITIES`. */
  readonly stream: number
  readonly data: Uint8Array
}

// ---- members ------------------------------------------------------------------------------------

/** A message in the queue of one member's link. The host passes it back with its outcome. */
export interface LinkMessage {
  readonly member: string
  readonly token: number
  readonly stream: number
  readonly isRoomWide: boolean
  /** The number of the last room-wide message sent before this message. */
  readonly after: number
  /** A sequence number across all link messages of this outbox. */
  readonly serial: number
  readonly bytes: number
}

/** The state of one member for one priority. */
interface MemberStream {
  /** The number of the first room-wide message that is meant for the member. */
  readonly first: number
  /** The link messages that have no outcome yet, oldest first. */
  readonly pending: Set<LinkMessage>
  /** The serial number of the last message that was addressed only to this member. */
  lastAddressed: number
  /** No link message up to this serial number can still arrive. */
  answeredThrough: number
  /** The number of the last room-wide message of which the member was sent a copy. */
  lastCopied: number
}

export interface OutboxMember {
  readonly id: string
  /** Differs each time that the member's application joins the room. */
  readonly membershipId: string
  /** A random number by which our frames name the member, without revealing it to the others. */
  readonly alias: number
  readonly streams: readonly MemberStream[]
  /** True once the member has acknowledged an addressed message, which carries its alias. */
  knowsAlias: boolean
  /** The total size of the link messages that have no outcome yet. */
  pendingBytes: number
}

export function memberStream(member: OutboxMember, index: number): MemberStream {
  return member.streams[index] as MemberStream
}

// ---- room-wide messages -------------------------------------------------------------------------

/** A room-wide message that some member may still lack. */
export interface RetainedMessage extends SendRequest {
  readonly number: number
  readonly sentAtMs: number
  /** True if every member was sent a copy. Otherwise they depend on the log. */
  readonly isCopied: boolean
  /**
   * True if the content travels only in the copies, and the log gets at most a placeholder. That is
   * so if the message is too large for a frame, or a link is backlogged.
   */
  readonly isBulky: boolean
  /** The members that were sent a copy and have not answered it. */
  readonly unanswered: Map<OutboxMember, 'pending' | 'failed'>
  /**
   * The members to which an earlier addressed message was still on its way when this one was sent,
   * each with that message's serial number. This message must not overtake the addressed one.
   */
  readonly addressees: ReadonlyMap<OutboxMember, number>
  /**
   * The number of the frame before this one in the log. It is set by the first attempt to append
   * the message, and later attempts reuse it.
   */
  previous?: number
  /** The id of the current attempt to append it. */
  attemptId?: number | undefined
}

/**
 * An attempt to append a message to the log. It lasts from encryption until the edge confirms it.
 */
export interface AppendAttempt {
  readonly message: RetainedMessage
  readonly bytes: number
  readonly isPlaceholder: boolean
  /** True once the frame has been encrypted and handed to the socket. */
  isSealed: boolean
}

/** Our room-wide messages of one priority. */
export interface OutgoingStream {
  /** The number of the last room-wide message. */
  count: number
  /** The number of the last message that was given to the log, or that is lost. */
  lastLogged: number
  /** The retained messages up to this number must go to the log. */
  dueThrough: number
  /** By number, oldest first. */
  readonly retained: Map<number, RetainedMessage>
}

/** Returns the members to which an addressed message is on its way, with its serial number. */
export function findPendingAddressees(
  members: readonly OutboxMember[],
  stream: number,
): RetainedMessage['addressees'] {
  const addressees = new Map<OutboxMember, number>()

  for (const member of members) {
    const { lastAddressed, answeredThrough } = memberStream(member, stream)
    if (lastAddressed > answeredThrough) {
      addressees.set(member, lastAddressed)
    }
  }

  return addressees
}

/** Returns the members that still await both their copy and an earlier addressed message. */
export function remainingAddressees(message: RetainedMessage): OutboxMember[] {
  const remaining: OutboxMember[] = []

  for (const [member, serial] of message.addressees) {
    const { answeredThrough } = memberStream(member, message.stream)
    if (message.unanswered.get(member) === 'pending' && answeredThrough < serial) {
      remaining.push(member)
    }
  }

  return remaining
}

/** Returns true if anyone other than the given member may lack the message. */
export function othersMayLack(message: RetainedMessage | undefined, member: string): boolean {
  if (message === undefined) {
    return false
  }

  return !message.isCopied || [...message.unanswered.keys()].some(({ id }) => id !== member)
}

export function hasPendingCopy({ unanswered }: RetainedMessage): boolean {
  return [...unanswered.values()].includes('pending')
}

export function hasFailedCopy({ unanswered }: RetainedMessage): boolean {
  return [...unanswered.values()].includes('failed')
}

// ---- joining again ------------------------------------------------------------------------------

/** The token of a message from before we rejoined, for which no call is waiting. */
export const HANDED_OVER_TOKEN = 0

/**
 * The state with which an outbox starts. Members may not notice at once that we left and joined
 * again, so our numbers continue, and the messages that they lack still go to the log.
 */
export interface Handover {
  readonly streams: readonly OutgoingStream[]
  /** By `membershipId`, the first number in each stream that is meant for that member. */
  readonly firstNumbers: ReadonlyMap<string, readonly number[]>
}

/** Returns the state for a first join. Its messages are numbered from `count + 1`. */
export function newHandover(count: number): Handover {
  return {
    streams: PRIORITIES.map(() => ({ count, lastLogged: 0, dueThrough: 0, retained: new Map() })),
    firstNumbers: new Map(),
  }
}

/**
 * Copies a stream's state for the next outbox. That outbox will not learn the outcomes of our
 * copies, so we mark them all as failed, and all retained messages as due for the log.
 */
export function copyForHandover({ count, lastLogged, retained }: OutgoingStream): OutgoingStream {
  const handedOver = new Map<number, RetainedMessage>()

  for (const [number, message] of retained) {
    const unanswered: RetainedMessage['unanswered'] = new Map()
    for (const member of message.unanswered.keys()) {
      unanswered.set(member, 'failed')
    }

    // The log never gets the content of a bulky message, so it need not stay in memory.
    const data = message.isBulky ? NO_BYTES : message.data
    handedOver.set(number, {
      ...message,
      token: HANDED_OVER_TOKEN,
      data,
      attemptId: undefined,
      unanswered,
    })
  }

  return { count, lastLogged, dueThrough: count, retained: handedOver }
}
