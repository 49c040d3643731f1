// A connected member of a room, and the binary record that its socket attachment holds while the
// Durable Object hibernates.
//
// An attachment is the small amount of data that Cloudflare keeps with each socket. A room writes
// nothing to storage, so the members' records also carry the state of the room itself.

import { concat } from '../../base/bytes.ts'
import { FULL } from '../../base/token-bucket.ts'
import { NO_BYTES } from '../../base/units.ts'
import { PEER_ID_BYTES } from '../../identity/peer-id.ts'
import { SESSION_BYTES } from '../../wire/frame-registry.ts'
import type { RosterMember } from '../../wire/frames.ts'

/** One tab or process of a peer. */
export type Endpoint = Pick<RosterMember, 'peer' | 'session'>

/** The counters of a room (room-state.ts). */
export interface RoomHeader {
  /** Identifies the room's log. Each restart begins a new one. */
  readonly logId: number
  /** Increases with every change of the other fields. */
  readonly revision: number
  /** The position of the log's newest entry. */
  readonly position: number
  /** The highest `connectedAtMs` that any member has been given. */
  readonly lastConnectedAtMs: number
  /** The number of members that are reconnecting. */
  readonly reconnecting: number
}

/** The room's state machine changes these fields in place, and then has the record saved. */
export interface ConnectedMember extends RosterMember {
  /** Equal for members with the same password. The room never reveals it. */
  readonly audience: number
  /** The member's term, which begins anew with each socket. */
  connectedAtMs: number
  /** When the member's current socket joined. */
  joinedAtMs: number
  /**
   * When the member last sent a message. We treat a message as a sign of life, like a ping, because
   * on a slow uplink the member's pings are delayed behind its messages.
   */
  activeAtMs: number
  metadata: Uint8Array
  /**
   * Three token buckets: one for messages, one for bytes, and one for the refusals that we tolerate
   * before closing the socket. Each is stored as the time at which it is full again.
   */
  tokensPaidUntilMs: number
  bytesPaidUntilMs: number
  refusalsPaidUntilMs: number
  /**
   * The end of the retry delay that was last sent to the member. The member gets no further
   * `rate-limited` refusal before then.
   */
  refusedUntilMs: number
  /** A possibly outdated copy of the room's counters. */
  header: RoomHeader
  /** A portion of the room's log and reconnecting members, which shares.ts spreads over sockets. */
  share: Uint8Array
}

export function newMember(entry: RosterMember, nowMs: number, audience = 0): ConnectedMember {
  return {
    ...entry,
    audience,
    joinedAtMs: nowMs,
    activeAtMs: 0,
    tokensPaidUntilMs: FULL,
    bytesPaidUntilMs: FULL,
    refusalsPaidUntilMs: FULL,
    refusedUntilMs: 0,
    header: { logId: 0, revision: 0, position: 0, lastConnectedAtMs: 0, reconnecting: 0 },
    share: NO_BYTES,
  }
}

/**
 * Replaces the member's metadata, except for its first `originBytes` bytes. In some rooms the edge
 * writes there where the member connects from (../origin.ts), which the member must not change.
 */
export function setMetadata(
  member: ConnectedMember,
  metadata: Uint8Array,
  originBytes: number,
): void {
  member.metadata = concat([member.metadata.subarray(0, originBytes), metadata])
}

export const RECORD_VERSION = 6

const FLOAT_BYTES = 8

/** These fields, and then those of the header, are stored as 64-bit floats. */
const NUMBER_FIELDS = [
  'address',
  'audience',
  'joinPosition',
  'connectedAtMs',
  'joinedAtMs',
  'activeAtMs',
  'tokensPaidUntilMs',
  'bytesPaidUntilMs',
  'refusalsPaidUntilMs',
  'refusedUntilMs',
] as const
const HEADER_FIELDS = [
  'logId',
  'revision',
  'position',
  'lastConnectedAtMs',
  'reconnecting',
] as const

// The offsets of the fields in a record. The first byte is `RECORD_VERSION`.
const PEER_AT = 1
const SESSION_AT = PEER_AT + PEER_ID_BYTES
const NUMBERS_AT = SESSION_AT + SESSION_BYTES
const HEADER_AT = NUMBERS_AT + FLOAT_BYTES * NUMBER_FIELDS.length
const CREDENTIALS_LENGTH_AT = HEADER_AT + FLOAT_BYTES * HEADER_FIELDS.length
const METADATA_LENGTH_AT = CREDENTIALS_LENGTH_AT + 1
const SHARE_LENGTH_AT = METADATA_LENGTH_AT + 2
/** The credentials, the metadata and the share follow. */
const FIXED_BYTES = SHARE_LENGTH_AT + 2

/**
 * Serializes the member. Nearly every message changes the record, so the previous buffer is reused
 * if it has the right length.
 */
export function packMember(member: ConnectedMember, previous?: Uint8Array): Uint8Array {
  const { credentials, metadata, share } = member
  const metadataAt = FIXED_BYTES + credentials.length
  const shareAt = metadataAt + metadata.length
  const length = shareAt + share.length

  const record = previous?.length === length ? previous : new Uint8Array(length)
  const view = new DataView(record.buffer, record.byteOffset, length)

  view.setUint8(0, RECORD_VERSION)
  record.set(member.peer, PEER_AT)
  record.set(member.session, SESSION_AT)
  writeNumbers(view, NUMBERS_AT, NUMBER_FIELDS, member)
  writeNumbers(view, HEADER_AT, HEADER_FIELDS, member.header)

  view.setUint8(CREDENTIALS_LENGTH_AT, credentials.length)
  view.setUint16(METADATA_LENGTH_AT, metadata.length)
  view.setUint16(SHARE_LENGTH_AT, share.length)
  record.set(credentials, FIXED_BYTES)
  record.set(metadata, metadataAt)
  record.set(share, shareAt)

  return record
}

/**
 * Deserializes a member. Returns undefined if a deploy has changed the format, in which case the
 * member must join again.
 */
export function unpackMember(record: Uint8Array): ConnectedMember | undefined {
  if (record.length < FIXED_BYTES || record[0] !== RECORD_VERSION) {
    return undefined
  }

  const view = new DataView(record.buffer, record.byteOffset, record.length)
  const metadataAt = FIXED_BYTES + view.getUint8(CREDENTIALS_LENGTH_AT)
  const shareAt = metadataAt + view.getUint16(METADATA_LENGTH_AT)
  if (record.length !== shareAt + view.getUint16(SHARE_LENGTH_AT)) {
    return undefined
  }

  return {
    peer: record.slice(PEER_AT, SESSION_AT),
    session: record.slice(SESSION_AT, NUMBERS_AT),
    ...readNumbers(view, NUMBERS_AT, NUMBER_FIELDS),
    header: readNumbers(view, HEADER_AT, HEADER_FIELDS),
    credentials: record.slice(FIXED_BYTES, metadataAt),
    metadata: record.slice(metadataAt, shareAt),
    share: record.subarray(shareAt),
  }
}

function writeNumbers<Name extends string>(
  view: DataView,
  offset: number,
  names: readonly Name[],
  values: Readonly<Record<Name, number>>,
): void {
  for (const [index, name] of names.entries()) {
    view.setFloat64(offset + FLOAT_BYTES * index, values[name])
  }
}

function readNumbers<Name extends string>(
  view: DataView,
  offset: number,
  names: readonly Name[],
): Record<Name, number> {
  const entries = names.map((name, index) => [name, view.getFloat64(offset + FLOAT_BYTES * index)])
  return Object.fromEntries(entries)
}
