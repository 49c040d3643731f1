// The messages that a room's outbox and inbox exchange. README.md explains the protocol.
//
// Each message is a sequence of CBOR values. A position is encoded as an array that precedes the
// application's message. Requests and statuses travel on the link's service lane, so that a repair
// is never stuck behind application messages that cannot be delivered without it.

import { concat } from '../../base/bytes.ts'
import { encodeCbor } from '../../base/cbor.ts'
import { PRIORITIES } from '../../base/priority-queue.ts'
import { SERVICE_ROOM } from '../../wire/frame-registry.ts'

/** Maximum encoded size of a position without aliases, and of each alias in it. */
export const POSITION_BYTES_MAX = 16
export const ALIAS_BYTES_MAX = 9

/** A message's position in its sender's order. `stream` is the index of the message's priority. */
export type Position =
  /**
   * A message to one member. It is delivered after the room-wide message numbered `after`, which is
   * 0 if there has been none.
   */
  | readonly [stream: number, after: number]
  /**
   * A message to everyone. Members whose aliases are in `byLink` ignore the broadcast frame, and
   * wait for a copy over their link.
   */
  | readonly [stream: number, number: number, byLink: readonly number[]]

/** For each stream, the number that the receiver expects next, or 0 if it does not know yet. */
export type RepairRequest = readonly ['request', next: readonly number[]]

export type StreamStatus<Message = Uint8Array> = readonly [
  /** The number of the first message that is meant for this member. */
  first: number,
  /** No message up to this number is still waiting in the link's queue. */
  through: number,
  repairs: readonly (readonly [number: number, message: Message])[],
]

/**
 * In a response to a repair request, any missing message up to `through` that is not among the
 * repairs is permanently lost.
 */
export type Status<Message = Uint8Array> = readonly [
  kind: 'status' | 'answer',
  alias: number,
  streams: readonly StreamStatus<Message>[],
]

export function withPosition(position: Position, message: Uint8Array): Uint8Array {
  return concat([encodeCbor([position], 'position'), message])
}

export function encodeRepair(room: string, message: RepairRequest | Status): Uint8Array {
  return concat([Uint8Array.of(SERVICE_ROOM), encodeCbor([room, message], 'repair')])
}

export function isPosition(value: unknown): value is Position {
  if (!Array.isArray(value)) return false
  const [stream, number, byLink] = value
  if (!isCount(stream) || stream >= PRIORITIES.length || !isCount(number)) return false
  return value.length === 2 || (number > 0 && Array.isArray(byLink))
}

export function isRepairRequest(value: unknown): value is RepairRequest {
  return Array.isArray(value) && value[0] === 'request' && isPerStream(value[1], isCount)
}

export function isStatus(value: unknown): value is Status {
  if (!Array.isArray(value) || (value[0] !== 'status' && value[0] !== 'answer')) return false
  const isRepair = (each: unknown) =>
    Array.isArray(each) && isCount(each[0]) && each[1] instanceof Uint8Array
  const isStream = (each: unknown) =>
    Array.isArray(each) &&
    isCount(each[0]) &&
    isCount(each[1]) &&
    Array.isArray(each[2]) &&
    each[2].every(isRepair)
  return isCount(value[1]) && isPerStream(value[2], isStream)
}

function isPerStream(value: unknown, isValid: (each: unknown) => boolean): boolean {
  return Array.isArray(value) && value.length === PRIORITIES.length && value.every(isValid)
}

/** The upper bound ensures that a counter can still be incremented without losing precision. */
function isCount(value: unknown): value is number {
  return Number.isInteger(value) && (value as number) >= 0 && (value as number) < 2 ** 48
}
