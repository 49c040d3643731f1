// Spreads the room's log and its reconnecting members over the sockets' attachments, so that they
// survive hibernation without a row being written.
//
// Each connected member holds a *share* of these records, and each record is in at most one share.
// Adding or removing a record therefore rewrites one attachment, however large the room is. When a
// socket closes, its records move to other shares. A record that fits nowhere is *unsaved*: it
// exists only until the object hibernates.

import * as t from '../../base/codec.ts'
import { ROSTER_MEMBER, type RosterMember } from '../../wire/frames.ts'
import { SHARE_BYTES_MAX } from './limits.ts'
import type { Member } from './member.ts'
import { ROOM_ITSELF, type StoredEntry, sizeOf } from './room-log.ts'

/** A member that has lost its socket, and keeps its place until `untilMs`. */
export interface ReconnectingMember {
  readonly kind: 'reconnecting'
  readonly member: RosterMember
  readonly untilMs: number
  readonly audience: number
  /** The hash of the IP address that its place counts against. Empty if there is no limit. */
  readonly source: string
  /** True if the socket was closed because its lease had ended. */
  readonly hasLostAccess: boolean
  /** On a closed edge, the `access` frame with the member's rights. Otherwise empty. */
  readonly access: Uint8Array
}

export type RoomRecord = StoredEntry | ReconnectingMember

const RECORD = t.union({
  entry: {
    position: t.u32,
    atMs: t.u48,
    sender: t.u32,
    token: t.u32,
    owner: t.sized(t.text, t.u8),
    audience: t.u48,
    absentee: t.sized(t.rest, t.u8),
    access: t.sized(t.rest),
    frame: t.sized(t.rest),
  },
  reconnecting: {
    member: ROSTER_MEMBER,
    untilMs: t.u48,
    audience: t.u48,
    source: t.sized(t.text, t.u8),
    hasLostAccess: t.flag,
    access: t.sized(t.rest),
  },
})
const RECORDS = t.list(RECORD)

/** An upper bound for the fixed fields of a reconnecting member. */
const RECONNECTING_FIXED_BYTES = 88

interface Share {
  readonly holder: Member
  /** Oldest first. */
  readonly records: Set<RoomRecord>
  bytes: number
}

export class Shares {
  readonly #shares = new Map<Member, Share>()
  readonly #shareOf = new Map<RoomRecord, Share>()
  readonly #unsaved = new Set<RoomRecord>()
  readonly #changed = new Set<Share>()

  /** The connected members. */
  holders(): Iterable<Member> {
    return this.#shares.keys()
  }

  has(member: Member): boolean {
    return this.#shares.has(member)
  }

  /** True if hibernation would lose something that a reconnecting member or the others need. */
  get isAtRisk(): boolean {
    if (this.#shares.size > 0) {
      return this.#unsaved.size > 0
    }

    // A room without sockets may be forgotten like one that restarts, unless frames would be lost.
    return [...this.#unsaved].some(isFrame)
  }

  /** Reads a member's share after hibernation, and returns its records. */
  restore(holder: Member): readonly RoomRecord[] {
    const share = this.#open(holder)
    const records = t.decode(RECORDS, holder.share)
    for (const record of records) {
      this.#put(record, share)
    }

    this.#changed.delete(share)
    return records
  }

  /** Gives a new member a share, and fills it with the newest unsaved records. */
  addHolder(holder: Member): void {
    const share = this.#open(holder)
    const newestFirst = [...this.#unsaved].reverse()
    const reconnecting = newestFirst.filter(({ kind }) => kind === 'reconnecting')
    for (const record of new Set([...reconnecting, ...newestFirst])) {
      if (fits(record, share)) {
        this.#put(record, share)
      }
    }
  }

  removeHolder(holder: Member): void {
    const share = this.#shares.get(holder)
    if (share === undefined) {
      return
    }

    this.#shares.delete(holder)
    this.#changed.delete(share)

    for (const record of share.records) {
      this.#shareOf.delete(record)
      this.add(record)
    }
  }

  /** Saves a record, preferably with a member whose attachment is being written anyway. */
  add(record: RoomRecord, preferred?: Member): void {
    const share = this.#shareFor(record, preferred && this.#shares.get(preferred))
    if (share === undefined) {
      this.#unsaved.add(record)
    } else {
      this.#put(record, share)
    }
  }

  delete(record: RoomRecord): void {
    this.#unsaved.delete(record)

    const share = this.#shareOf.get(record)
    if (share === undefined) {
      return
    }

    this.#shareOf.delete(record)
    share.records.delete(record)
    share.bytes -= bytesOf(record)
    this.#changed.add(share)
  }

  /** Writes the changed shares into their holders, and returns those members. */
  commit(): Member[] {
    const changed = [...this.#changed]
    this.#changed.clear()

    for (const { holder, records, bytes } of changed) {
      holder.share = t.encode(RECORDS, [...records], bytes)
    }

    return changed.map(({ holder }) => holder)
  }

  #open(holder: Member): Share {
    const share = { holder, records: new Set<RoomRecord>(), bytes: 0 }
    this.#shares.set(holder, share)
    return share
  }

  #put(record: RoomRecord, share: Share): void {
    this.#unsaved.delete(record)
    this.#shareOf.set(record, share)
    share.records.add(record)
    share.bytes += bytesOf(record)
    this.#changed.add(share)
  }

  #shareFor(record: RoomRecord, preferred: Share | undefined): Share | undefined {
    if (bytesOf(record) > SHARE_BYTES_MAX) {
      return undefined
    }

    if (preferred !== undefined && fits(record, preferred)) {
      return preferred
    }

    for (const share of this.#shares.values()) {
      if (fits(record, share)) {
        return share
      }
    }

    const [first] = this.#shares.values()
    const share = preferred ?? first
    return share !== undefined && this.#makeRoom(record, share) ? share : undefined
  }

  /** Displaces entries from a full share. Returns false if the record still does not fit. */
  #makeRoom(record: RoomRecord, share: Share): boolean {
    while (!fits(record, share)) {
      const displaced = oldestOfHeaviestOwner([...share.records, record])
      if (displaced === undefined || displaced === record) {
        return false
      }

      this.delete(displaced)
      this.#unsaved.add(displaced)
    }

    return true
  }
}

function oldestOfHeaviestOwner(records: readonly RoomRecord[]): StoredEntry | undefined {
  const entries = records.filter((record) => record.kind === 'entry')
  const bytesByOwner = new Map<string, number>()

  for (const entry of entries) {
    bytesByOwner.set(entry.owner, (bytesByOwner.get(entry.owner) ?? 0) + sizeOf(entry))
  }

  const mostBytes = Math.max(...bytesByOwner.values())
  const ofHeaviest = entries.filter(({ owner }) => bytesByOwner.get(owner) === mostBytes)
  return ofHeaviest.sort((one, other) => one.position - other.position)[0]
}

function isFrame(record: RoomRecord): boolean {
  return record.kind === 'entry' && record.sender !== ROOM_ITSELF
}

function fits(record: RoomRecord, share: Share): boolean {
  return share.bytes + bytesOf(record) <= SHARE_BYTES_MAX
}

/** An upper bound for the record's encoded size. */
function bytesOf(record: RoomRecord): number {
  if (record.kind === 'entry') {
    return sizeOf(record)
  }

  const { credentials, metadata } = record.member
  const parts = [credentials, metadata, record.access, record.source]
  return parts.reduce((sum, { length }) => sum + length, RECONNECTING_FIXED_BYTES)
}
