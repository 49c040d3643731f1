// What a room knows besides its sockets: its log, and the members that are reconnecting. This
// class keeps both in the connected members' records, and rebuilds them after hibernation.
//
// The records themselves are spread over all members (shares.ts). The room's counters are in a
// small *header*, which each change writes to a few members. The newest copy counts.

import { toBase64url } from '../../base/encoding.ts'
import { NO_BYTES } from '../../base/units.ts'
import { slotOf } from '../../wire/member-address.ts'
import { Absentees } from './absentees.ts'
import type { Endpoint, Member, RoomHeader } from './member.ts'
import { RoomLog, type StoredEntry } from './room-log.ts'
import { type ReconnectingMember, Shares } from './shares.ts'

/**
 * Number of members that hold the newest header. One is not enough, because an object that wakes
 * cannot see the sockets whose close events are still queued.
 */
const HEADER_COPIES = 3

/**
 * How far a member's claim about an earlier term may move terms ahead of the clock. This covers
 * the difference between two servers' clocks, and bounds what a false claim can do.
 */
const TERM_LEAD_MAX_MS = 60_000

export class RoomState {
  /** Identifies the log. Positions of different logs cannot be compared. */
  readonly logId: number
  readonly absentees = new Absentees()
  readonly #shares = new Shares()
  readonly #log = new RoomLog((entry) => this.#shares.delete(entry))
  readonly #reconnecting = new Map<string, ReconnectingMember>()
  readonly #reservedSlots = new Set<number>()
  readonly #loadedRevision: number
  #revision: number
  #position: number
  #lastConnectedAtMs: number
  #lastGraceEndMs = 0
  #hasChanged = false

  private constructor({ logId, revision, position, lastConnectedAtMs }: RoomHeader) {
    this.logId = logId
    this.#loadedRevision = revision
    this.#revision = revision
    this.#position = position
    this.#lastConnectedAtMs = lastConnectedAtMs
  }

  static empty(logId: number): RoomState {
    return new RoomState({ logId, revision: 0, position: 0, lastConnectedAtMs: 0, reconnecting: 0 })
  }

  /**
   * Returns undefined if there is nothing to restore, or if a reconnecting member's record is
   * missing, in which case the room could never announce that member's leave.
   */
  static restore(members: readonly Member[]): RoomState | undefined {
    const [header] = members.map((member) => member.header).sort(byNewestRevision)
    if (header === undefined) {
      return undefined
    }

    const state = new RoomState(header)
    const entries: StoredEntry[] = []

    for (const record of members.flatMap((member) => state.#shares.restore(member))) {
      if (record.kind === 'entry') {
        entries.push(record)
      } else {
        state.#reserve(record)
      }
    }

    for (const entry of entries.sort((one, other) => one.position - other.position)) {
      state.#log.add(entry)
      state.absentees.read(entry)
    }

    return state.reconnectingCount === header.reconnecting ? state : undefined
  }

  /** The position of the newest entry. */
  get position(): number {
    return this.#position
  }

  get reconnectingCount(): number {
    return this.#reconnecting.size
  }

  /** Until this time, hibernation would lose something that is still needed. 0 if it would not. */
  get awakeUntilMs(): number {
    return this.#reconnecting.size > 0 && this.#shares.isAtRisk ? this.#lastGraceEndMs : 0
  }

  /** True if the member was not visible when the state was restored, and had a newer header. */
  isOutdatedBy(member: Member): boolean {
    return !this.#shares.has(member) && member.header.revision > this.#loadedRevision
  }

  // ---- members ----------------------------------------------------------------------------------

  /**
   * Returns the `connectedAtMs` of a member that connects now. The values are unique, and exceed
   * the term that the member knows, even if that term is from before a restart.
   */
  nextConnectedAtMs(knownTerm: number, nowMs: number): number {
    const claimed = Math.min(knownTerm, nowMs + TERM_LEAD_MAX_MS)
    this.#lastConnectedAtMs = Math.max(Math.floor(nowMs), this.#lastConnectedAtMs + 1, claimed + 1)
    return this.#lastConnectedAtMs
  }

  connected(member: Member): void {
    member.header = this.#header()
    this.#shares.addHolder(member)
    this.#hasChanged = true
  }

  disconnected(member: Member): void {
    this.#shares.removeHolder(member)
    this.#hasChanged = true
  }

  reconnecting(): Iterable<ReconnectingMember> {
    return this.#reconnecting.values()
  }

  reconnectingAs(connection: Endpoint): ReconnectingMember | undefined {
    return this.#reconnecting.get(keyOf(connection))
  }

  isSlotReserved(slot: number): boolean {
    return this.#reservedSlots.has(slot)
  }

  remember(record: ReconnectingMember): void {
    this.#reserve(record)
    this.#shares.add(record)
    this.#hasChanged = true
  }

  forget(record: ReconnectingMember): void {
    this.#reconnecting.delete(keyOf(record.member))
    this.#reservedSlots.delete(slotOf(record.member.address))
    this.#shares.delete(record)
    this.#hasChanged = true
  }

  #reserve(record: ReconnectingMember): void {
    this.#reconnecting.set(keyOf(record.member), record)
    this.#reservedSlots.add(slotOf(record.member.address))
    this.#lastGraceEndMs = Math.max(this.#lastGraceEndMs, record.untilMs)
  }

  // ---- the log ----------------------------------------------------------------------------------

  /** Adds the entry at `position + 1`. `from` is the connected member that caused it, if any. */
  append(
    details: Pick<StoredEntry, 'sender' | 'frame'> & Partial<StoredEntry>,
    nowMs: number,
    from?: Member,
  ): void {
    const position = ++this.#position
    const atMs = Math.floor(nowMs)
    const entry: StoredEntry = {
      kind: 'entry',
      position,
      atMs,
      token: 0,
      owner: '',
      audience: 0,
      absentee: NO_BYTES,
      access: NO_BYTES,
      ...details,
    }

    this.#log.expire(nowMs)
    this.#shares.add(entry, from)
    this.#log.add(entry)
    this.absentees.read(entry)
    this.#hasChanged = true
  }

  expireEntries(nowMs: number): void {
    this.absentees.expire(nowMs)
    this.#log.expire(nowMs)
  }

  entriesAfter(position: number): readonly StoredEntry[] {
    return this.#log.after(position)
  }

  // ---- saving -----------------------------------------------------------------------------------

  /** Writes all changes into the members' records, and returns the members that must be saved. */
  commit(): Iterable<Member> {
    const changed = new Set(this.#shares.commit())
    if (!this.#hasChanged) {
      return changed
    }

    this.#hasChanged = false
    this.#revision++

    const header = this.#header()
    let copies = 0

    for (const holder of this.#shares.holders()) {
      holder.header = header
      changed.add(holder)

      if (++copies === HEADER_COPIES) {
        break
      }
    }

    return changed
  }

  #header(): RoomHeader {
    return {
      logId: this.logId,
      revision: this.#revision,
      position: this.#position,
      lastConnectedAtMs: this.#lastConnectedAtMs,
      reconnecting: this.#reconnecting.size,
    }
  }
}

function byNewestRevision(one: RoomHeader, other: RoomHeader): number {
  return other.revision - one.revision
}

function keyOf({ peer, session }: Endpoint): string {
  return toBase64url(peer) + toBase64url(session)
}
