// A member of a room, and its record, which the socket's attachment keeps while the object sleeps.

import { GRANT_BYTES } from '../../admission/pass.ts'
import { equalBytes } from '../../base/bytes.ts'
import { FULL } from '../../base/token-bucket.ts'
import { concat } from '../../crypto/suite.ts'
import { SESSION_BYTES } from '../../wire/frame-registry.ts'
import { PEER_ID_BYTES } from '../../identity/peer-id.ts'
import type { RosterMember } from '../../wire/frames.ts'
import { DEPARTED_BYTES, type Departures } from '../departures.ts'

/** The machine changes the fields that are not readonly. Then it emits `save`. */
export interface Member extends RosterMember {
  /** When its current socket joined. */
  joinedAtMs: number
  /** When it last sent a sweep, which takes the place of a ping. */
  sweptAtMs: number
  metadata: Uint8Array
  /** The capabilities of its pass. Its next pass has the same (protocol/core/admission/pass.ts). */
  grant: Uint8Array
  /** Token buckets (token-bucket.ts): for tokens, for bytes, and for refusals before it is removed. */
  tokensPaidUntilMs: number
  bytesPaidUntilMs: number
  refusalsPaidUntilMs: number
  /** The member knows that it must wait until then, so it gets no further refusal before. */
  refusedUntilMs: number
  /** The room's departures, as of the last time that this member was chosen to carry them through hibernation. */
  departures: number
  departed: Uint8Array
}

export function newMember(
  entry: RosterMember,
  grant: Uint8Array,
  departures: Departures,
  nowMs: number,
): Member {
  return {
    ...entry,
    ...departures,
    grant,
    joinedAtMs: nowMs,
    sweptAtMs: 0,
    tokensPaidUntilMs: FULL,
    bytesPaidUntilMs: FULL,
    refusalsPaidUntilMs: FULL,
    refusedUntilMs: 0,
  }
}

/** Replaces the member's metadata behind the `keptBytes` that the edge wrote. Returns true if it changed. */
export function describe(member: Member, metadata: Uint8Array, originBytes: number): boolean {
  const before = member.metadata
  member.metadata = concat([before.subarray(0, originBytes), metadata])
  return !equalBytes(before, member.metadata)
}

export const RECORD_VERSION = 3
const ADDRESS_AT = 1
const PEER_AT = ADDRESS_AT + 4
const SESSION_AT = PEER_AT + PEER_ID_BYTES
const GRANT_AT = SESSION_AT + SESSION_BYTES
const TIMES_AT = GRANT_AT + GRANT_BYTES
const DEPARTURES_AT = TIMES_AT + 6 * 8
const FIXED_BYTES = DEPARTURES_AT + 4 + DEPARTED_BYTES

/**
 * Returns the member's record. Reuses the buffer of the last one if the length is the same, because nearly every message changes the
 * record.
 */
export function packMember(member: Member, last?: Uint8Array): Uint8Array {
  const length = FIXED_BYTES + member.metadata.length
  const record = last?.length === length ? last : new Uint8Array(length)
  const view = new DataView(record.buffer, record.byteOffset, length)
  view.setUint8(0, RECORD_VERSION)
  view.setUint32(ADDRESS_AT, member.address)
  record.set(member.peer, PEER_AT)
  record.set(member.session, SESSION_AT)
  record.set(member.grant, GRANT_AT)
  view.setFloat64(TIMES_AT, member.joinedAtMs)
  view.setFloat64(TIMES_AT + 8, member.tokensPaidUntilMs)
  view.setFloat64(TIMES_AT + 16, member.bytesPaidUntilMs)
  view.setFloat64(TIMES_AT + 24, member.refusalsPaidUntilMs)
  view.setFloat64(TIMES_AT + 32, member.refusedUntilMs)
  view.setFloat64(TIMES_AT + 40, member.sweptAtMs)
  view.setUint32(DEPARTURES_AT, member.departures)
  record.set(member.departed, DEPARTURES_AT + 4)
  record.set(member.metadata, FIXED_BYTES)
  return record
}

/** Returns undefined if a deploy changed the format. The member must join again. */
export function unpackMember(record: Uint8Array): Member | undefined {
  if (record.length < FIXED_BYTES || record[0] !== RECORD_VERSION) return undefined
  const view = new DataView(record.buffer, record.byteOffset, record.length)
  return {
    address: view.getUint32(ADDRESS_AT),
    peer: record.subarray(PEER_AT, SESSION_AT),
    session: record.subarray(SESSION_AT, GRANT_AT),
    grant: record.subarray(GRANT_AT, TIMES_AT),
    joinedAtMs: view.getFloat64(TIMES_AT),
    tokensPaidUntilMs: view.getFloat64(TIMES_AT + 8),
    bytesPaidUntilMs: view.getFloat64(TIMES_AT + 16),
    refusalsPaidUntilMs: view.getFloat64(TIMES_AT + 24),
    refusedUntilMs: view.getFloat64(TIMES_AT + 32),
    sweptAtMs: view.getFloat64(TIMES_AT + 40),
    departures: view.getUint32(DEPARTURES_AT),
    departed: record.slice(DEPARTURES_AT + 4, FIXED_BYTES),
    metadata: record.subarray(FIXED_BYTES),
  }
}
