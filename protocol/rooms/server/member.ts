// What a room knows about one member, and the binary record in which that survives hibernation: in
// the attachment of the member's socket, or in a stored row while it has none.

import { Queue } from '../../core/base/containers/queue.ts'
import * as t from '../../core/base/formats/basic-codecs.ts'
import { equalBytes } from '../../core/base/formats/bytes.ts'
import { FULL_BUCKET } from '../../core/base/token-bucket.ts'
import { NO_BYTES } from '../../core/base/units.ts'
import { rosterMember } from '../../core/wire/client-frames.ts'
import type { RosterMember } from '../../core/wire/frames.ts'
import { LOG_RETENTION_MS, SAVED_TAIL_BYTES_MAX } from './limits.ts'

/** One tab or process of a peer. */
export interface Endpoint {
  readonly peer: Uint8Array
  readonly session: Uint8Array
}

export function isSameEndpoint(one: Endpoint, other: Endpoint): boolean {
  return equalBytes(one.session, other.session) && equalBytes(one.peer, other.peer)
}

// ---- the tail -----------------------------------------------------------------------------------

export interface LoggedFrame {
  readonly atMs: number
  readonly frame: Uint8Array
}

/** The memory that a frame needs besides its bytes, so that tiny frames are bounded too. */
const FRAME_OVERHEAD_BYTES = 64

export function loggedBytes({ frame }: LoggedFrame): number {
  return FRAME_OVERHEAD_BYTES + frame.length
}

/** The frames that a member has recently appended, oldest first. */
export class Tail {
  readonly #frames = new Queue<LoggedFrame>()
  #bytes = 0

  get bytes(): number {
    return this.#bytes
  }

  push(logged: LoggedFrame): void {
    this.#frames.push(logged)
    this.#bytes += loggedBytes(logged)
  }

  /** Drops the frames that have expired, and then the oldest ones until the rest fits. */
  trim(bytesMax: number, nowMs: number): void {
    for (let oldest = this.#frames.at(0); oldest !== undefined; oldest = this.#frames.at(0)) {
      if (this.#bytes <= bytesMax && nowMs - oldest.atMs <= LOG_RETENTION_MS) {
        return
      }

      this.#frames.shift()
      this.#bytes -= loggedBytes(oldest)
    }
  }

  after(atMs: number): LoggedFrame[] {
    return [...this.#frames].filter((logged) => logged.atMs > atMs)
  }

  /** Returns as many of the newest frames as fit. */
  newest(bytesMax: number): LoggedFrame[] {
    const frames: LoggedFrame[] = []
    let bytes = 0

    for (let index = this.#frames.length - 1; index >= 0; index--) {
      const logged = this.#frames.at(index) as LoggedFrame
      bytes += loggedBytes(logged)
      if (bytes > bytesMax) {
        break
      }

      frames.push(logged)
    }

    return frames.reverse()
  }
}

// ---- the member ---------------------------------------------------------------------------------

type Mutable<Value> = { -readonly [Name in keyof Value]: Value[Name] }

/**
 * The room's machine changes these fields in place, and then has the record saved. Those of the
 * listing and the first three here are in the room's time. All others are by the real clock.
 */
export interface Member extends Mutable<RosterMember> {
  /** The latest time that the room has given out for this member. */
  latestMs: number
  /** A copy of the room's value. */
  openedAtMs: number
  /** A copy of the room's value, which is kept with the members that have no socket. */
  evictedUpToMs: number
  readonly tail: Tail

  // While the member has a socket:
  joinedAtMs: number
  /**
   * When it last sent a message on this socket, or 0. A message is a sign of life, like a ping,
   * because on a slow uplink the pings are delayed behind the messages.
   */
  activeAtMs: number
  /** When the room last asked for a sign of life, and by when that had to arrive. */
  probedAtMs: number
  probeEndsAtMs: number
  /** Token buckets for messages, for bytes, and for the refusals that we tolerate. */
  messagesFullAtMs: number
  bytesFullAtMs: number
  refusalsFullAtMs: number
  /** The member gets no further `rate-limited` refusal before this time. */
  refusedUntilMs: number

  // While it has none:
  /** The end of its grace period. Once it has left, the time at which it is forgotten. */
  untilMs: number
  /** True if it lost its socket because its lease ended. Unless it returns, it is then revoked. */
  isLeaseExpired: boolean
  /** The hash of its IP address, against whose limit a reconnecting member still counts. */
  ipHash: string
  /** The `access` frame with its last rights. Empty on an edge without access control. */
  accessFrame: Uint8Array
}

/** The values with which a new member begins, and to which one is reset when it reconnects. */
export const FRESH_SOCKET = {
  activeAtMs: 0,
  probedAtMs: 0,
  probeEndsAtMs: 0,
  messagesFullAtMs: FULL_BUCKET,
  bytesFullAtMs: FULL_BUCKET,
  refusalsFullAtMs: FULL_BUCKET,
  refusedUntilMs: 0,
  untilMs: 0,
  isLeaseExpired: false,
  ipHash: '',
  accessFrame: NO_BYTES,
} as const

export function newMember(listing: RosterMember, nowMs: number): Member {
  return {
    ...listing,
    ...FRESH_SOCKET,
    latestMs: listing.changedAtMs,
    openedAtMs: 0,
    evictedUpToMs: 0,
    joinedAtMs: nowMs,
    tail: new Tail(),
  }
}

// ---- the record ---------------------------------------------------------------------------------

export const RECORD_VERSION = 9

/** Token buckets have fractions of a millisecond, which are not worth saving. */
const time: t.Codec<number> = {
  write: (value, to) => t.u48.write(Math.floor(value), to),
  read: t.u48.read,
}

const details = t.record({
  latestMs: time,
  openedAtMs: time,
  evictedUpToMs: time,
  joinedAtMs: time,
  activeAtMs: time,
  probedAtMs: time,
  probeEndsAtMs: time,
  messagesFullAtMs: time,
  bytesFullAtMs: time,
  refusalsFullAtMs: time,
  refusedUntilMs: time,
  untilMs: time,
  isLeaseExpired: t.flag,
  ipHash: t.sized(t.text, t.u8),
  accessFrame: t.sized(t.rest),
})

const RECORD = t.record({
  version: t.u8,
  listing: rosterMember,
  details,
  frames: t.list(t.record({ atMs: time, frame: t.sized(t.rest) }), { count: t.u16 }),
})

/** Enough for a record without metadata and tail, so that its buffer rarely has to grow. */
const USUAL_RECORD_BYTES = 384

export function packMember(member: Member, tailBytesMax = SAVED_TAIL_BYTES_MAX): Uint8Array {
  const frames = member.tail.newest(tailBytesMax)
  const record = { version: RECORD_VERSION, listing: member, details: member, frames }
  const tailBytes = Math.min(member.tail.bytes, tailBytesMax)

  // The platform would store the whole buffer behind a view, so we copy the part that is used.
  return t.encode(RECORD, record, USUAL_RECORD_BYTES + member.metadata.length + tailBytes).slice()
}

/** Returns undefined if a deployment has changed the format. The member must then join again. */
export function unpackMember(bytes: Uint8Array): Member | undefined {
  const record = bytes[0] === RECORD_VERSION ? t.tryDecode(RECORD, bytes) : undefined
  if (record === undefined) {
    return undefined
  }

  // We copy all bytes, because a view would keep the whole record in memory.
  const tail = new Tail()
  for (const { atMs, frame } of record.frames) {
    tail.push({ atMs, frame: frame.slice() })
  }

  const { listing, details } = record
  return {
    ...listing,
    ...details,
    peer: listing.peer.slice(),
    session: listing.session.slice(),
    credentials: listing.credentials.slice(),
    metadata: listing.metadata.slice(),
    accessFrame: details.accessFrame.slice(),
    tail,
  }
}

/**
 * A member's address in a room consists of its slot and two bytes of its session id. The slot is an
 * index into the room's member table. The session bytes prevent frames for a former member from
 * reaching the next member that gets the same slot.
 */
export function memberAddress(slot: number, session: Uint8Array): number {
  const sessionTag = ((session[0] ?? 0) << 8) | (session[1] ?? 0)
  return ((slot << 16) | sessionTag) >>> 0
}

export function addressSlot(address: number): number {
  return address >>> 16
}
