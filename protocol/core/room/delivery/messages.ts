// The information that a sender attaches to its messages in a room, so that receivers can put them
// in order. README.md explains the protocol.
//
// A sender numbers its messages to the whole room, separately for each priority (or *stream*). Such
// a message can reach a member in two ways, and each has its own format:
//
// - Over the member's link, prefixed with a `Position`. Messages to one member also go this way.
// - Through the room's log, as a `LoggedMessage`. The stream and the number are then in the signed
//   header of the frame.

import { concat } from '../../base/bytes.ts'
import { encodeCbor } from '../../base/cbor.ts'
import { PRIORITIES } from '../../base/priority-queue.ts'

/** Maximum encoded size of one entry in `byLink`. */
export const RECIPIENT_BYTES_MAX = 24

interface LinkPosition {
  /** The index of the message's priority. Each priority has its own order. */
  readonly stream: number
  /**
   * True if the receiver need not wait for earlier room-wide messages in this stream, because none
   * of them was meant for it.
   */
  readonly isFirst: boolean
}

/** The position of a message to the whole room. */
interface RoomWidePosition extends LinkPosition {
  readonly kind: 'roomWide'
  readonly number: number
}

/** The position of a message to one member. */
interface AddressedPosition extends LinkPosition {
  readonly kind: 'addressed'
  /** The number of the room-wide message that precedes it, or 0 if there is none. */
  readonly after: number
  /**
   * A random number that stands for the receiver in `LoggedMessage.byLink`. All members read the
   * log, and the alias hides from them who is getting addressed messages.
   */
  readonly alias: number
}

export type Position = RoomWidePosition | AddressedPosition

/** A member's alias, or its connection id if it does not know its alias yet. */
export type Recipient = number | string

/** The plaintext of a reliable frame in the log. */
export interface LoggedMessage {
  /**
   * The number of the sender's previous frame in this stream. The numbers in between were sent only
   * over links. See also `isLossReport`.
   */
  readonly previous: number
  /**
   * The members that get this message over their links instead of from this frame. If the frame
   * is a loss report (see `isLossReport`), they report the message as missed.
   */
  readonly byLink: readonly Recipient[]
  /** Undefined in a loss report, and in a placeholder for a message that takes only links. */
  readonly data: Uint8Array | undefined
}

/**
 * True if a frame reports that its message can no longer be delivered. Such a frame has no data,
 * and is marked by naming itself as its predecessor.
 */
export function isLossReport(frame: { number: number; previous: number }): boolean {
  return frame.previous === frame.number
}

/** Prefixes an encoded message with its position. */
export function withPosition(position: Position, message: Uint8Array): Uint8Array {
  const { stream, isFirst } = position
  const fields =
    position.kind === 'addressed'
      ? [stream, position.after, isFirst, position.alias]
      : [stream, position.number, isFirst]

  return concat([encodeCbor([fields], 'position'), message])
}

/** Returns undefined if the value is not a position. */
export function readPosition(value: unknown): Position | undefined {
  const [stream, number, isFirst, alias] = Array.isArray(value) ? value : []
  if (!isStream(stream) || !isCount(number) || typeof isFirst !== 'boolean') {
    return undefined
  }

  // Only the position of an addressed message has a fourth field.
  if (isCount(alias)) {
    return { kind: 'addressed', stream, isFirst, after: number, alias }
  }

  if (alias === undefined && number > 0) {
    return { kind: 'roomWide', stream, isFirst, number }
  }

  return undefined
}

/** True if the value is the index of a priority. */
export function isStream(value: unknown): value is number {
  return isCount(value) && value < PRIORITIES.length
}

/**
 * True for a non-negative integer that is small enough to be incremented without losing precision.
 */
export function isCount(value: unknown): value is number {
  return Number.isInteger(value) && (value as number) >= 0 && (value as number) < 2 ** 48
}
