// The state that a room has besides its sockets: its log, and the members that are reconnecting.
// The room uses no storage. Instead, this class saves both in the attachments of the connected
// members' sockets (data that Cloudflare keeps while the object hibernates), and rebuilds them when
// the object wakes.
//
// Log entries and reconnecting members are spread over all attachments (shares.ts). The room's
// counters form a small *header*, which each change writes to a few attachments. The copy with the
// highest revision is the current one.
//
// A member's *term* is its `connectedAtMs`. Clients choose the member with the lowest term as the
// room's host (../host-election.ts), so terms must be unique and increasing.

import { toBase64url } from '../../base/encoding.ts'
import { NO_BYTES } from '../../base/units.ts'
import { addressSlot } from '../../wire/member-address.ts'
import { Absentees } from './absentees.ts'
import type { ConnectedMember, Endpoint, RoomHeader } from './member.ts'
import { RoomLog, type StoredEntry } from './room-log.ts'
import { type ReconnectingMember, Shares } from './shares.ts'

/**
 * Number of members that hold the newest header. One is not enough, because an object that wakes
 * cannot see the sockets whose close events are still queued.
 */
const HEADER_COPIES = 3

/**
 * A joining member reports the highest term that it has seen, and we continue above it. This is how
 * far ahead of our clock we believe such a report. It covers the difference between two servers'
 * clocks, and bounds what a false report can do.
 */
const TERM_LEAD_MAX_MS = 60_000

export class RoomState {
  /** Identifies the log. Positions of different logs cannot be compared. */
  readonly logId: number
  /** The clients that are not in the room, but may still hold its key. */
  readonly absentees = new Absentees()
  /** Decides which member's attachment holds each log entry and each reconnecting member. */
  readonly #shares = new Shares()
  readonly #log = new RoomLog((entry) => this.#shares.delete(entry))
  readonly #reconnecting = new Map<string, ReconnectingMember>()
  /** A member's address contains a slot number. Newcomers must not get a reconnecting member's. */
  readonly #reservedSlots = new Set<number>()
  /** The revision of the header from which this state was restored. */
  readonly #loadedRevision: number
  #revision: number
  #position: number
  #lastConnectedAtMs: number
  /** When the last of the reconnecting members must have returned. */
  #lastGraceEndMs = 0
  /** True if the next `commit` must write a new header. */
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
  static restore(members: readonly ConnectedMember[]): RoomState | undefined {
    const headers = members.map((member) => member.header)
    const [header] = headers.sort(byNewestRevision)
    if (header === undefined) {
      return undefined
    }

    const state = new RoomState(header)
    const records = members.flatMap((member) => state.#shares.restore(member))

    const entries: StoredEntry[] = []
    for (const record of records) {
      if (record.kind === 'entry') {
        entries.push(record)
      } else {
        state.#reservePlace(record)
      }
    }

    entries.sort((one, other) => one.position - other.position)
    for (const entry of entries) {
      state.#log.add(entry)
      state.absentees.applyEntry(entry)
    }

    const isComplete = state.reconnectingCount === header.reconnecting
    return isComplete ? state : undefined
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
    const mustStayAwake = this.#reconnecting.size > 0 && this.#shares.isAtRisk
    return mustStayAwake ? this.#lastGraceEndMs : 0
  }

  /**
   * True if the member's header is newer than the one that we restored. That happens if its socket
   * was already closing when the object woke, so that we could not see it.
   */
  isOutdatedBy(member: ConnectedMember): boolean {
    return !this.#shares.has(member) && member.header.revision > this.#loadedRevision
  }

  // ---- members ----------------------------------------------------------------------------------

  /**
   * Returns the `connectedAtMs` of a member that connects now. The values are unique, and exceed
   * the term that the member knows, even if that term is from before a restart.
   */
  nextConnectedAtMs(knownTerm: number, nowMs: number): number {
    // We believe the member's claim only up to a limit.
    const trustedTerm = Math.min(knownTerm, nowMs + TERM_LEAD_MAX_MS)
    this.#lastConnectedAtMs = Math.max(
      Math.floor(nowMs),
      this.#lastConnectedAtMs + 1,
      trustedTerm + 1,
    )
    this.#hasChanged = true

    return this.#lastConnectedAtMs
  }

  addConnected(member: ConnectedMember): void {
    member.header = this.#header()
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

  findReconnecting(endpoint: Endpoint): ReconnectingMember | undefined {
    return this.#reconnecting.get(endpointKey(endpoint))
  }

  isSlotReserved(slot: number): boolean {
    return this.#reservedSlots.has(slot)
  }

  addReconnecting(record: ReconnectingMember): void {
    this.#reservePlace(record)
    this.#shares.add(record)
    this.#hasChanged = true
  }

  removeReconnecting(record: ReconnectingMember): void {
    this.#reconnecting.delete(endpointKey(record.member))
    this.#reservedSlots.delete(addressSlot(record.member.address))
    this.#shares.delete(record)
    this.#hasChanged = true
  }

  #reservePlace(record: ReconnectingMember): void {
    this.#reconnecting.set(endpointKey(record.member), record)
    this.#reservedSlots.add(addressSlot(record.member.address))
    this.#lastGraceEndMs = Math.max(this.#lastGraceEndMs, record.untilMs)
  }

  // ---- the log ----------------------------------------------------------------------------------

  /** Adds the entry at `position + 1`. `from` is the connected member that caused it, if any. */
  append(
    details: Pick<StoredEntry, 'sender' | 'frame'> & Partial<StoredEntry>,
    nowMs: number,
    from?: ConnectedMember,
  ): void {
    const position = ++this.#position
    const atMs = Math.floor(nowMs)
    const entry: StoredEntry = {
      kind: 'entry',
      position,
      atMs,
      // The remaining fields are empty, unless `details` has them.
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
    this.absentees.applyEntry(entry)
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
  commit(): Iterable<ConnectedMember> {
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

      copies++
      if (copies === HEADER_COPIES) {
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

function endpointKey({ peer, session }: Endpoint): string {
  return toBase64url(peer) + toBase64url(session)
}
