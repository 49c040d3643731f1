// The state that a room has besides its sockets: its log, and the members that are reconnecting.
// The room uses no storage. Instead, this class saves both in the attachments of the connected
// members' sockets (data that Cloudflare keeps while the object hibernates), and rebuilds them when
// the object wakes.
//
// Each attachment holds a share of the log entries and reconnecting members (shares.ts). The room's
// counters are written to a few attachments with each change, and the copy with the highest
// revision is the current one.
//
// A member's *term* is the time at which the room accepted its socket. Clients choose the member
// with the lowest term as their host (../host-election.ts), so terms must be unique and increasing.

import { equalBytes } from '../../base/bytes.ts'
import { toBase64url } from '../../base/encoding.ts'
import { addressSlot } from '../../wire/member-address.ts'
import { Absentees } from './absentees.ts'
import { createEntry, type NewEntry, type RoomLogEntry } from './log-entry.ts'
import type { ConnectedMember, Endpoint, RoomCounters } from './member.ts'
import { RoomLog } from './room-log.ts'
import { type ReconnectingMember, Shares } from './shares.ts'

/**
 * Number of members that hold the newest counters. One is not enough, because an object that wakes
 * cannot see the sockets whose close events are still queued.
 */
const COUNTER_COPIES = 3

/**
 * A joining member reports the highest term that it has seen, and we continue above it. This is how
 * far ahead of our clock we believe such a report. It covers the difference between two servers'
 * clocks, and bounds what a false report can do.
 */
const TERM_LEAD_MAX_MS = 60_000

export class RoomState {
  /** Identifies the log. Positions of different logs cannot be compared. */
  readonly logId: number
  /** The clients that may still hold the room's key, although they are no longer members. */
  readonly absentees = new Absentees()
  /** Decides which member's attachment holds each log entry and each reconnecting member. */
  readonly #shares = new Shares()
  readonly #log = new RoomLog((entry) => this.#shares.delete(entry))
  /** The members that have lost their sockets, and keep their places for a while. */
  readonly #reconnecting = new Map<string, ReconnectingMember>()
  /** A member's address contains a slot number. Newcomers must not get a reconnecting member's. */
  readonly #reservedSlots = new Set<number>()
  /** The revision of the counters from which this state was restored. */
  readonly #loadedRevision: number
  #revision: number
  #position: number
  /** The highest term that we have issued. The saved counters call it `lastConnectedAtMs`. */
  #lastTerm: number
  /** When the last of the reconnecting members must have returned. */
  #lastReturnDeadlineMs = 0
  /** True if the next `commit` must write the counters again. */
  #hasChanged = false

  private constructor({ logId, revision, position, lastConnectedAtMs }: RoomCounters) {
    this.logId = logId
    this.#loadedRevision = revision
    this.#revision = revision
    this.#position = position
    this.#lastTerm = lastConnectedAtMs
  }

  static empty(logId: number): RoomState {
    return new RoomState({
      logId,
      revision: 0,
      position: 0,
      lastConnectedAtMs: 0,
      reconnectingCount: 0,
    })
  }

  /**
   * Returns undefined if there is nothing to restore, or if a reconnecting member's record is
   * missing, in which case the room could never announce that member's leave.
   */
  static restore(members: readonly ConnectedMember[]): RoomState | undefined {
    const copies = members.map((member) => member.counters)
    const [counters] = copies.sort(byNewestRevision)
    if (counters === undefined) {
      return undefined
    }

    const state = new RoomState(counters)
    const records = members.flatMap((member) => state.#shares.restore(member))

    const entries: RoomLogEntry[] = []
    for (const record of records) {
      if (record.kind === 'entry') {
        entries.push(record)
      } else {
        state.#trackReconnecting(record)
      }
    }

    entries.sort((one, other) => one.position - other.position)
    for (const entry of entries) {
      state.#log.add(entry)
      state.absentees.applyEntry(entry)
    }

    const isComplete = state.reconnectingCount === counters.reconnectingCount
    return isComplete ? state : undefined
  }

  /** The position of the newest entry. */
  get position(): number {
    return this.#position
  }

  get reconnectingCount(): number {
    return this.#reconnecting.size
  }

  /**
   * A record that no attachment holds exists only in memory, and hibernation would lose it. While
   * members are reconnecting, the object must then stay awake until the last of them is due back.
   * This is that time, or 0 if the object may hibernate now.
   */
  get awakeUntilMs(): number {
    const mustStayAwake = this.#reconnecting.size > 0 && this.#shares.hasUnsavedRecords
    return mustStayAwake ? this.#lastReturnDeadlineMs : 0
  }

  /**
   * An object that wakes cannot see a socket that is already closing, and restores its state
   * without that attachment. Returns true if this is such a member, and it has newer counters than
   * the ones that we restored.
   */
  isOutdatedBy(member: ConnectedMember): boolean {
    return !this.#shares.isHolder(member) && member.counters.revision > this.#loadedRevision
  }

  // ---- members ----------------------------------------------------------------------------------

  /**
   * Returns the term of a member that connects now. It exceeds the highest term that the member
   * knows, even if that one is from before a restart.
   */
  issueTerm(knownTerm: number, nowMs: number): number {
    const trustedTerm = Math.min(knownTerm, nowMs + TERM_LEAD_MAX_MS)
    this.#lastTerm = Math.max(Math.floor(nowMs), this.#lastTerm + 1, trustedTerm + 1)
    this.#hasChanged = true

    return this.#lastTerm
  }

  addConnected(member: ConnectedMember): void {
    member.counters = this.#counters()
    this.#shares.addHolder(member)
    this.#hasChanged = true
  }

  removeConnected(member: ConnectedMember): void {
    this.#shares.removeHolder(member)
    this.#hasChanged = true
  }

  reconnecting(): Iterable<ReconnectingMember> {
    return this.#reconnecting.values()
  }

  /** The peer's reconnecting members. */
  reconnectingOf(peer: Uint8Array): ReconnectingMember[] {
    return [...this.reconnecting()].filter(({ member }) => equalBytes(member.peer, peer))
  }

  findReconnecting(endpoint: Endpoint): ReconnectingMember | undefined {
    return this.#reconnecting.get(endpointKey(endpoint))
  }

  isSlotReserved(slot: number): boolean {
    return this.#reservedSlots.has(slot)
  }

  addReconnecting(record: ReconnectingMember): void {
    this.#trackReconnecting(record)
    this.#shares.add(record)
    this.#hasChanged = true
  }

  removeReconnecting(record: ReconnectingMember): void {
    this.#reconnecting.delete(endpointKey(record.member))
    this.#reservedSlots.delete(addressSlot(record.member.address))
    this.#shares.delete(record)
    this.#hasChanged = true
  }

  #trackReconnecting(record: ReconnectingMember): void {
    this.#reconnecting.set(endpointKey(record.member), record)
    this.#reservedSlots.add(addressSlot(record.member.address))
    this.#lastReturnDeadlineMs = Math.max(this.#lastReturnDeadlineMs, record.untilMs)
  }

  // ---- the log ----------------------------------------------------------------------------------

  /**
   * Adds the entry at `position + 1`, and updates the absentees if it names one. The entry is
   * preferably saved with `savedWith`, whose attachment is being written anyway.
   */
  append(
    details: NewEntry,
    nowMs: number,
    { savedWith }: { savedWith?: ConnectedMember } = {},
  ): void {
    const position = ++this.#position
    const entry = createEntry(details, position, Math.floor(nowMs))

    this.#log.expire(nowMs)
    this.#shares.add(entry, savedWith)
    this.#log.add(entry)
    this.absentees.applyEntry(entry)
    this.#hasChanged = true
  }

  expireEntries(nowMs: number): void {
    this.absentees.expire(nowMs)
    this.#log.expire(nowMs)
  }

  entriesAfter(position: number): readonly RoomLogEntry[] {
    return this.#log.after(position)
  }

  // ---- saving -----------------------------------------------------------------------------------

  /** Writes all changes into the members, and returns those whose attachments must be saved. */
  commit(): Iterable<ConnectedMember> {
    const changed = new Set(this.#shares.commit())
    if (!this.#hasChanged) {
      return changed
    }

    this.#hasChanged = false
    this.#revision++

    const counters = this.#counters()
    let copies = 0

    for (const holder of this.#shares.holders()) {
      holder.counters = counters
      changed.add(holder)

      copies++
      if (copies === COUNTER_COPIES) {
        break
      }
    }

    return changed
  }

  #counters(): RoomCounters {
    return {
      logId: this.logId,
      revision: this.#revision,
      position: this.#position,
      lastConnectedAtMs: this.#lastTerm,
      reconnectingCount: this.#reconnecting.size,
    }
  }
}

function byNewestRevision(one: RoomCounters, other: RoomCounters): number {
  return other.revision - one.revision
}

function endpointKey({ peer, session }: Endpoint): string {
  return toBase64url(peer) + toBase64url(session)
}
