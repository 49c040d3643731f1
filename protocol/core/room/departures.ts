// The recent departures from a room. They let a reconnecting member detect whether another peer
// joined and left during the outage. If so, the member may have missed messages from a sender that
// it will never see.
//
// The room counts its `left` frames, and records the members that left most recently. The record is
// stored in the members' socket attachments rather than in storage. A room that has lost the
// record, because it was empty or restarted, starts counting from the current time. The new count
// matches no earlier one, so members assume that they have missed messages.

import { equalBytes } from '../base/bytes.ts'

/** A departed member is identified by the first bytes of its session. */
const TAG_BYTES = 4
/**
 * Number of departed members that are recorded. After more departures than this, a reconnecting
 * member assumes that it has missed messages from an unknown sender.
 */
const REMEMBERED = 16
export const DEPARTED_BYTES = REMEMBERED * TAG_BYTES

export interface Departures {
  /** The number of departures, modulo 2^32. */
  readonly departures: number
  /** The tags of the departed members, newest first. */
  readonly departed: Uint8Array
}

/** Returns the newest of these records, or a new one if there is none. */
export function newestDepartures(records: Iterable<Departures>, nowMs: number): Departures {
  let newest: Departures | undefined
  for (const record of records)
    if (newest === undefined || ((record.departures - newest.departures) | 0) > 0) newest = record
  const { departures = nowMs >>> 0, departed = new Uint8Array(DEPARTED_BYTES) } = newest ?? {}
  return { departures, departed }
}

export function withDeparture(before: Departures, session: Uint8Array): Departures {
  const departed = new Uint8Array(DEPARTED_BYTES)
  departed.set(session.subarray(0, TAG_BYTES))
  departed.set(before.departed.subarray(0, -TAG_BYTES), TAG_BYTES)
  return { departures: (before.departures + 1) >>> 0, departed }
}

/**
 * Returns true if everyone who departed after the first `seen` departures has one of these
 * sessions.
 */
export function knowsAllDeparted(
  { departures, departed }: Departures,
  seen: number,
  known: readonly { readonly session: Uint8Array }[],
): boolean {
  for (let at = 0; at < ((departures - seen) >>> 0) * TAG_BYTES; at += TAG_BYTES) {
    const tag = departed.subarray(at, at + TAG_BYTES)
    if (!known.some(({ session }) => equalBytes(tag, session.subarray(0, TAG_BYTES)))) return false
  }
  return true
}
