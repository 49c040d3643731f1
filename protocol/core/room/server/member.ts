// A member of a room, and the binary record that its socket attachment holds while the Durable
// Object hibernates.

import { concat, equalBytes } from '../../base/bytes.ts'
import { FULL } from '../../base/token-bucket.ts'
import { PEER_ID_BYTES } from '../../identity/peer-id.ts'
import { SESSION_BYTES } from '../../wire/frame-registry.ts'
import type { RosterMember } from '../../wire/frames.ts'
import { DEPARTED_BYTES, type Departures } from '../departures.ts'

/** The machine modifies the mutable fields in place, and then emits `save`. */
export interface Member extends RosterMember {
  /** When the member's current socket joined. */
  joinedAtMs: number
  /**
   * When the member last sent a message. That counts as a ping, because on a slow uplink its pings
   * wait behind its messages.
   */
  activeAtMs: number
  metadata: Uint8Array
  /**
   * Three token buckets: one for messages, one for bytes, and one for the refusals that we tolerate
   * before removing the member.
   */
  tokensPaidUntilMs: number
  bytesPaidUntilMs: number
  refusalsPaidUntilMs: number
  /**
   * The end of the retry delay that was last sent to the member. The member gets no further
   * `rate-limited` refusal before then.
   */
  refusedUntilMs: number
  /**
   * A possibly outdated copy of the room's departure record. It is saved in this member's
   * attachment so that the record survives hibernation.
   */
  departures: number
  departed: Uint8Array
}

export function newMember(entry: RosterMember, departures: Departures, nowMs: number): Member {
  return {
    ...entry,
    ...departures,
    joinedAtMs: nowMs,
    activeAtMs: 0,
    tokensPaidUntilMs: FULL,
    bytesPaidUntilMs: FULL,
    refusalsPaidUntilMs: FULL,
    refusedUntilMs: 0,
  }
}

/**
 * Replaces the member's metadata, except for the leading origin that the edge wrote. Returns true
 * if the metadata changed.
 */
export function setMetadata(member: Member, metadata: Uint8Array, originBytes: number): boolean {
  const before = member.metadata
  member.metadata = concat([before.subarray(0, originBytes), metadata])
  return !equalBytes(before, member.metadata)
}

export const RECORD_VERSION = 4
const ADDRESS_AT = 1
const PEER_AT = ADDRESS_AT + 4
const SESSION_AT = PEER_AT + PEER_ID_BYTES
const TIMES_AT = SESSION_AT + SESSION_BYTES
const DEPARTURES_AT = TIMES_AT + 6 * 8
const FIXED_BYTES = DEPARTURES_AT + 4 + DEPARTED_BYTES

/**
 * Serializes the member. Nearly every message changes the record, so the previous buffer is reused
 * if it has the right length.
 */
export function packMember(member: Member, last?: Uint8Array): Uint8Array {
  const length = FIXED_BYTES + member.metadata.length
  const record = last?.length === length ? last : new Uint8Array(length)
  const view = new DataView(record.buffer, record.byteOffset, length)
  view.setUint8(0, RECORD_VERSION)
  view.setUint32(ADDRESS_AT, member.address)
  record.set(member.peer, PEER_AT)
  record.set(member.session, SESSION_AT)
  view.setFloat64(TIMES_AT, member.joinedAtMs)
  view.setFloat64(TIMES_AT + 8, member.tokensPaidUntilMs)
  view.setFloat64(TIMES_AT + 16, member.bytesPaidUntilMs)
  view.setFloat64(TIMES_AT + 24, member.refusalsPaidUntilMs)
  view.setFloat64(TIMES_AT + 32, member.refusedUntilMs)
  view.setFloat64(TIMES_AT + 40, member.activeAtMs)
  view.setUint32(DEPARTURES_AT, member.departures)
  record.set(member.departed, DEPARTURES_AT + 4)
  record.set(member.metadata, FIXED_BYTES)
  return record
}

/**
 * Deserializes a member. Returns undefined if a deploy has changed the format, in which case the
 * member must join again.
 */
export function unpackMember(record: Uint8Array): Member | undefined {
  if (record.length < FIXED_BYTES || record[0] !== RECORD_VERSION) return undefined
  const view = new DataView(record.buffer, record.byteOffset, record.length)
  return {
    address: view.getUint32(ADDRESS_AT),
    peer: record.subarray(PEER_AT, SESSION_AT),
    session: record.subarray(SESSION_AT, TIMES_AT),
    joinedAtMs: view.getFloat64(TIMES_AT),
    tokensPaidUntilMs: view.getFloat64(TIMES_AT + 8),
    bytesPaidUntilMs: view.getFloat64(TIMES_AT + 16),
    refusalsPaidUntilMs: view.getFloat64(TIMES_AT + 24),
    refusedUntilMs: view.getFloat64(TIMES_AT + 32),
    activeAtMs: view.getFloat64(TIMES_AT + 40),
    departures: view.getUint32(DEPARTURES_AT),
    departed: record.slice(DEPARTURES_AT + 4, FIXED_BYTES),
    metadata: record.subarray(FIXED_BYTES),
  }
}
