// Spreads the room's log and its reconnecting members over the sockets' *attachments*, the data
// that Cloudflare keeps with each socket while the room hibernates. They thereby survive
// hibernation without any write to storage. room-state.ts decides which records to keep.
//
// Each connected member holds a *share* of these records, and each record is in at most one share.
// Adding or removing a record therefore rewrites one attachment, however large the room is. When a
// socket closes, its records move to other shares. A record that fits nowhere is *unsaved*: it
// exists only until the object hibernates.

import * as t from '../../base/codec.ts'
import { type RosterMember, rosterMember } from '../../wire/client-frames.ts'
import { SHARE_BYTES_MAX } from './limits.ts'
import { entryBytes, isAppend, type RoomLogEntry, STORED_ENTRY_FIELDS } from './log-entry.ts'
import type { ConnectedMember } from './member.ts'

/** A member that has lost its socket, and keeps its place until `untilMs`. */
export interface ReconnectingMember {
  readonly kind: 'reconnecting'
  readonly member: RosterMember
  readonly untilMs: number
  /** The hash of its IP address, for the limit on members per address. Empty if there is none. */
  readonly ipHash: string
  /** True if the socket was closed because its permission to be here had ended. */
  readonly isLeaseExpired: boolean
  /** The encoded frame with the member's rights. Empty if the edge admits everybody. */
  readonly accessFrame: Uint8Array
}

export type RoomRecord = RoomLogEntry | ReconnectingMember

const RECORD = t.union({
  entry: STORED_ENTRY_FIELDS,
  reconnecting: {
    member: rosterMember,
    untilMs: t.u48,
    ipHash: t.sized(t.text, t.u8),
    isLeaseExpired: t.flag,
    accessFrame: t.sized(t.rest),
  },
})
const RECORDS = t.list(RECORD)

/**
 * An upper bound for the fixed fields of a reconnecting member: 65 bytes for `member`, 12 for the
 * two numbers, and 5 for the kind, the flag and the two lengths.
 */
const RECONNECTING_FIXED_BYTES = 88

interface Share {
  readonly holder: ConnectedMember
  readonly records: Set<RoomRecord>
  bytes: number
}

export class Shares {
  readonly #shares = new Map<ConnectedMember, Share>()
  readonly #shareByRecord = new Map<RoomRecord, Share>()
  readonly #unsaved = new Set<RoomRecord>()
  /** The shares that the next `commit` must write. */
  readonly #changed = new Set<Share>()

  /** The connected members. */
  holders(): Iterable<ConnectedMember> {
    return this.#shares.keys()
  }

  isHolder(member: ConnectedMember): boolean {
    return this.#shares.has(member)
  }

  /** True if hibernation would lose something that a reconnecting member or the others need. */
  get hasUnsavedRecords(): boolean {
    if (this.#shares.size > 0) {
      return this.#unsaved.size > 0
    }

    // With no sockets left, every record is unsaved. To clients, losing them looks like a restart
    // of the room, from which they recover. So we stay awake only for the log entries that members
    // have written, and not for the room's own records of joins and leaves.
    return [...this.#unsaved].some(isEntryByMember)
  }

  /** Reads a member's share after hibernation, and returns its records. */
  restore(holder: ConnectedMember): readonly RoomRecord[] {
    const share = this.#createShare(holder)
    const records = t.decode(RECORDS, holder.encodedShare)
    for (const record of records) {
      this.#put(record, share)
    }

    // `#put` has marked the share as changed, but the attachment already holds these records.
    this.#changed.delete(share)
    return records
  }

  /** Gives a new member a share, and fills it with unsaved records, reconnecting members first. */
  addHolder(holder: ConnectedMember): void {
    const share = this.#createShare(holder)
    const newestFirst = [...this.#unsaved].reverse()
    const reconnecting = newestFirst.filter(({ kind }) => kind === 'reconnecting')
    const entries = newestFirst.filter(({ kind }) => kind === 'entry')

    for (const record of [...reconnecting, ...entries]) {
      if (fits(record, share)) {
        this.#put(record, share)
      }
    }
  }

  /** Moves the records of a member whose socket has closed to the other shares. */
  removeHolder(holder: ConnectedMember): void {
    const share = this.#shares.get(holder)
    if (share === undefined) {
      return
    }

    this.#shares.delete(holder)
    this.#changed.delete(share)

    for (const record of share.records) {
      this.#shareByRecord.delete(record)
      this.add(record)
    }
  }

  /**
   * Saves a record, preferably with a member whose attachment is being written anyway. If all
   * shares are full, this can make older log entries unsaved.
   */
  add(record: RoomRecord, preferred?: ConnectedMember): void {
    const preferredShare = preferred && this.#shares.get(preferred)
    const share = this.#findOrMakeSpace(record, preferredShare)
    if (share === undefined) {
      this.#unsaved.add(record)
    } else {
      this.#put(record, share)
    }
  }

  delete(record: RoomRecord): void {
    this.#unsaved.delete(record)

    const share = this.#shareByRecord.get(record)
    if (share === undefined) {
      return
    }

    this.#shareByRecord.delete(record)
    share.records.delete(record)
    share.bytes -= recordBytes(record)
    this.#changed.add(share)
  }

  /**
   * Encodes each changed share into the `encodedShare` field of its holder. Returns those
   * members, whose attachments the caller must then write.
   */
  commit(): ConnectedMember[] {
    const changed = [...this.#changed]
    this.#changed.clear()

    for (const { holder, records, bytes } of changed) {
      holder.encodedShare = t.encode(RECORDS, [...records], bytes)
    }

    return changed.map(({ holder }) => holder)
  }

  #createShare(holder: ConnectedMember): Share {
    const share = { holder, records: new Set<RoomRecord>(), bytes: 0 }
    this.#shares.set(holder, share)
    return share
  }

  #put(record: RoomRecord, share: Share): void {
    this.#unsaved.delete(record)
    this.#shareByRecord.set(record, share)
    share.records.add(record)
    share.bytes += recordBytes(record)
    this.#changed.add(share)
  }

  /** Returns a share that has space for the record, or undefined if it must stay unsaved. */
  #findOrMakeSpace(record: RoomRecord, preferred: Share | undefined): Share | undefined {
    if (recordBytes(record) > SHARE_BYTES_MAX) {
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

    // All shares are full, so another record has to give way.
    const [first] = this.#shares.values()
    const share = preferred ?? first
    if (share === undefined || !this.#makeSpace(record, share)) {
      return undefined
    }

    return share
  }

  /** Displaces entries from a full share. Returns false if the record still does not fit. */
  #makeSpace(record: RoomRecord, share: Share): boolean {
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

/**
 * Chooses the log entry to displace. An entry's `owner` is the peer that wrote it, and we take from
 * the one that uses the most space, so that a flood displaces only itself. Reconnecting members are
 * never displaced.
 */
function oldestOfHeaviestOwner(records: readonly RoomRecord[]): RoomLogEntry | undefined {
  const entries = records.filter((record) => record.kind === 'entry')
  const bytesByOwner = new Map<string, number>()

  for (const entry of entries) {
    bytesByOwner.set(entry.owner, (bytesByOwner.get(entry.owner) ?? 0) + entryBytes(entry))
  }

  const mostBytes = Math.max(...bytesByOwner.values())
  const candidates = entries.filter(({ owner }) => bytesByOwner.get(owner) === mostBytes)
  const [oldest] = candidates.sort((one, other) => one.position - other.position)
  return oldest
}

function isEntryByMember(record: RoomRecord): boolean {
  return record.kind === 'entry' && isAppend(record)
}

function fits(record: RoomRecord, share: Share): boolean {
  return share.bytes + recordBytes(record) <= SHARE_BYTES_MAX
}

/** An upper bound for the record's encoded size. */
function recordBytes(record: RoomRecord): number {
  if (record.kind === 'entry') {
    return entryBytes(record)
  }

  const { member, accessFrame, ipHash } = record
  const memberBytes = member.credentials.length + member.metadata.length
  return RECONNECTING_FIXED_BYTES + memberBytes + accessFrame.length + ipHash.length
}
