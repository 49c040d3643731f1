// The information that a sender attaches to its messages in a room, so that receivers can put them
// in order. README.md explains the protocol.
//
// A sender numbers its messages to the whole room, in one *sequence* for each priority. Such a
// message can reach a member in two ways, and each has its own format:
//
// - Over the member's link, prefixed with a `Position`. Messages to one member also go this way.
// - Through the room's log, as a `LoggedMessage`. The priority and the number are then in the
//   signed header of the frame.

import { concat } from '../../base/bytes.ts'
import { encodeCbor } from '../../base/cbor.ts'
import { PRIORITIES } from '../../base/priority-queue.ts'

interface LinkPosition {
  /** The index of the message's priority. Each priority has its own order. */
  readonly priorityIndex: number
  /**
   * True if the receiver's part of the sequence begins here. The earlier room-wide messages were
   * not meant for it, so it must not wait for them.
   */
  readonly isFirst: boolean
}

/** The position of a message to the whole room. */
interface RoomWidePosition extends LinkPosition {
  readonly kind: 'roomWide'
  /** Counts the sender's room-wide messages in this sequence. It is at least 1. */
  readonly number: number
}

/** The position of a message to one member. */
interface AddressedPosition extends LinkPosition {
  readonly kind: 'addressed'
  /** The number of the room-wide message that precedes it, or 0 if there is none. */
  readonly after: number
  /**
   * A random number that stands for the receiver in the log. All members read the log, and the
   * alias hides from them who is getting addressed messages.
   */
  readonly alias: number
}

export type Position = RoomWidePosition | AddressedPosition

/** A member's alias, or its connection id if it does not know its alias yet. */
export type Recipient = number | string

/** A connection id has 22 characters, and CBOR puts at most two bytes in front of them. */
export const RECIPIENT_BYTES_MAX = 24

/** The plaintext of a reliable frame in the log. */
export type LoggedMessage = DataFrame | Placeholder | LossReport

/** A frame with the message itself. */
export interface DataFrame {
  /** The number of the sender's previous frame. The numbers in between went only over links. */
  readonly previous: number
  /** The members that must wait for their copy over the link, instead of using this frame. */
  readonly copiedTo: readonly Recipient[]
  readonly data: Uint8Array
}

/** Stands in for a message whose content travels only over links. */
export interface Placeholder extends Omit<DataFrame, 'data'> {
  readonly data: undefined
}

/** Says that a message can no longer be delivered. */
export interface LossReport {
  /** The frame's own number, which no other kind of frame can have here. */
  readonly previous: number
  /** The members whose copies were never confirmed, and that may therefore lack the message. */
  readonly copiedTo: readonly Recipient[]
  readonly data: undefined
}

export function isLossReport(frame: { number: number; previous: number }): boolean {
  return frame.previous === frame.number
}

/** Prefixes an encoded message with its position. */
export function withPosition(position: Position, message: Uint8Array): Uint8Array {
  const { priorityIndex, isFirst } = position
  const fields =
    position.kind === 'addressed'
      ? [priorityIndex, position.after, isFirst, position.alias]
      : [priorityIndex, position.number, isFirst]

  // The fields are one CBOR value. The receiver decodes it, and passes it to `readPosition`.
  const values = [fields]
  return concat([encodeCbor(values, 'position'), message])
}

/** Returns undefined if the value is not a position. */
export function readPosition(value: unknown): Position | undefined {
  const [priorityIndex, numberOrAfter, isFirst, alias] = Array.isArray(value) ? value : []
  if (!isPriorityIndex(priorityIndex) || !isCount(numberOrAfter) || typeof isFirst !== 'boolean') {
    return undefined
  }

  // Only the position of an addressed message has a fourth field.
  if (isCount(alias)) {
    return { kind: 'addressed', priorityIndex, isFirst, after: numberOrAfter, alias }
  }

  if (alias === undefined && numberOrAfter > 0) {
    return { kind: 'roomWide', priorityIndex, isFirst, number: numberOrAfter }
  }

  return undefined
}

/** True if the value is the index of a priority. */
export function isPriorityIndex(value: unknown): value is number {
  return isCount(value) && value < PRIORITIES.length
}

/**
 * True for a non-negative integer that is small enough to be incremented without losing precision.
 */
export function isCount(value: unknown): value is number {
  return Number.isInteger(value) && (value as number) >= 0 && (value as number) < 2 ** 48
}
