// A connected member of a room, and the binary record that its socket attachment holds while the
// Durable Object hibernates.
//
// An attachment is the small amount of data that Cloudflare keeps with each socket. A room writes
// nothing to storage, so the members' records also carry the state of the room itself.

import { concat, Reader, Writer } from '../../base/bytes.ts'
import { FULL_BUCKET } from '../../base/token-bucket.ts'
import { NO_BYTES } from '../../base/units.ts'
import { PEER_ID_BYTES } from '../../identity/peer-id.ts'
import { SESSION_BYTES } from '../../wire/frame-registry.ts'
import type { RosterMember } from '../../wire/frames.ts'

/** One tab or process of a peer. */
export interface Endpoint {
  readonly peer: Uint8Array
  readonly session: Uint8Array
}

/** The counters of a room (room-state.ts). */
export interface RoomCounters {
  /** Identifies the room's *log* of recent joins, leaves and frames. A restart begins a new one. */
  readonly logId: number
  /** Increases with every change of the other fields. */
  readonly revision: number
  /** The position of the log's newest entry. */
  readonly position: number
  /** The highest `connectedAtMs` that any member has been given. */
  readonly lastConnectedAtMs: number
  /** The number of members that are reconnecting. */
  readonly reconnectingCount: number
}

/** The room's state machine changes these fields in place, and then has the record saved. */
export interface ConnectedMember extends RosterMember {
  /**
   * About when the current socket joined, but adjusted to be unique and increasing. Clients see
   * this value, and choose the member with the lowest one as their host.
   */
  connectedAtMs: number
  /** Exactly when the current socket joined, for the room's own timeouts. */
  joinedAtMs: number
  /**
   * When the member last sent a message, or 0 if it has not. We treat a message as a sign of life,
   * like a ping, because on a slow uplink the member's pings are delayed behind its messages.
   */
  activeAtMs: number
  /**
   * When the room last asked the member for a sign of life (probes.ts), and by when that had to
   * arrive. Both are 0 if it has never asked.
   */
  probedAtMs: number
  probeEndsAtMs: number
  metadata: Uint8Array
  /**
   * Three token buckets: one for messages, one for bytes, and one for the refusals that we tolerate
   * before closing the socket. Each is stored as the time at which it is full again.
   */
  messagesFullAtMs: number
  bytesFullAtMs: number
  refusalsFullAtMs: number
  /**
   * The end of the retry delay that was last sent to the member. The member gets no further
   * `rate-limited` refusal before then.
   */
  refusedUntilMs: number
  /** A possibly outdated copy of the room's counters. */
  counters: RoomCounters
  /** A portion of the room's log and reconnecting members, which shares.ts spreads over sockets. */
  encodedShare: Uint8Array
}

export function newMember(entry: RosterMember, nowMs: number): ConnectedMember {
  return {
    ...entry,
    joinedAtMs: nowMs,
    activeAtMs: 0,
    probedAtMs: 0,
    probeEndsAtMs: 0,
    messagesFullAtMs: FULL_BUCKET,
    bytesFullAtMs: FULL_BUCKET,
    refusalsFullAtMs: FULL_BUCKET,
    refusedUntilMs: 0,
    counters: { logId: 0, revision: 0, position: 0, lastConnectedAtMs: 0, reconnectingCount: 0 },
    encodedShare: NO_BYTES,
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

/** True if the member has sent a message on its current socket. */
export function hasSentOnSocket({ activeAtMs, joinedAtMs }: ConnectedMember): boolean {
  return activeAtMs >= joinedAtMs
}

export const RECORD_VERSION = 8

const FLOAT_BYTES = 8

/** These fields, and then the room's counters, are stored as 64-bit floats. */
const NUMBER_FIELDS = [
  'address',
  'joinPosition',
  'connectedAtMs',
  'joinedAtMs',
  'activeAtMs',
  'probedAtMs',
  'probeEndsAtMs',
  'messagesFullAtMs',
  'bytesFullAtMs',
  'refusalsFullAtMs',
  'refusedUntilMs',
] as const
const COUNTER_FIELDS = [
  'logId',
  'revision',
  'position',
  'lastConnectedAtMs',
  'reconnectingCount',
] as const

/** The credentials' length takes one byte, and those of the metadata and the share two each. */
const LENGTHS_BYTES = 5
const VERSION_BYTES = 1
const FIXED_BYTES =
  VERSION_BYTES +
  PEER_ID_BYTES +
  SESSION_BYTES +
  FLOAT_BYTES * (NUMBER_FIELDS.length + COUNTER_FIELDS.length) +
  LENGTHS_BYTES

/**
 * Serializes the member. Nearly every message changes the record, so the previous buffer is reused
 * if it has the right length.
 */
export function packMember(member: ConnectedMember, previous?: Uint8Array): Uint8Array {
  const { credentials, metadata, encodedShare } = member
  const length = FIXED_BYTES + credentials.length + metadata.length + encodedShare.length
  const record = previous?.length === length ? previous : new Uint8Array(length)
  const to = new Writer(record as Uint8Array<ArrayBuffer>)

  to.u8(RECORD_VERSION).bytes(member.peer).bytes(member.session)
  writeFloats(to, NUMBER_FIELDS, member)
  writeFloats(to, COUNTER_FIELDS, member.counters)
  to.u8(credentials.length).u16(metadata.length).u16(encodedShare.length)
  to.bytes(credentials).bytes(metadata).bytes(encodedShare)

  return record
}

/**
 * Deserializes a member. Returns undefined if a deploy has changed the format, in which case the
 * member must join again.
 */
export function unpackMember(record: Uint8Array): ConnectedMember | undefined {
  const from = new Reader(record)
  if (record.length < FIXED_BYTES || from.u8() !== RECORD_VERSION) {
    return undefined
  }

  // We copy all bytes, because `packMember` may overwrite the record.
  const peer = from.bytes(PEER_ID_BYTES).slice()
  const session = from.bytes(SESSION_BYTES).slice()
  const numbers = readFloats(from, NUMBER_FIELDS)
  const counters = readFloats(from, COUNTER_FIELDS)

  const credentialsLength = from.u8()
  const metadataLength = from.u16()
  const shareLength = from.u16()
  if (from.remaining !== credentialsLength + metadataLength + shareLength) {
    return undefined
  }

  return {
    peer,
    session,
    ...numbers,
    counters,
    credentials: from.bytes(credentialsLength).slice(),
    metadata: from.bytes(metadataLength).slice(),
    encodedShare: from.bytes(shareLength).slice(),
  }
}

/** `Writer` has no method for floats, so we convert them to bytes here. */
const floatView = new DataView(new ArrayBuffer(FLOAT_BYTES))

function writeFloats<Name extends string>(
  to: Writer,
  names: readonly Name[],
  values: Readonly<Record<Name, number>>,
): void {
  for (const name of names) {
    floatView.setFloat64(0, values[name])
    to.u32(floatView.getUint32(0)).u32(floatView.getUint32(4))
  }
}

function readFloats<Name extends string>(
  from: Reader,
  names: readonly Name[],
): Record<Name, number> {
  const entries = names.map((name) => [name, from.f64()])
  return Object.fromEntries(entries)
}
