// The members of a room as this client knows them. Only this module decides when a member is gone,
// and the only timeout that it applies is the grace period for reconnecting.
//
// A member is `present` while the edge lists it. A member that is not present is missing, in one of
// two ways:
//
// - `unconfirmed`: our own socket is lost, so we cannot tell whether the member is still there.
// - `absent`: the edge has reported that the member lost its socket, or has sent a roster without
//   it.
//
// A missing member departs when its grace period ends, unless its direct link is alive. On a closed
// edge, an `absent` member departs even if its direct link is alive, because a member without a
// socket cannot renew its access.

import { equalBytes } from '../../base/bytes.ts'
import { toBase64url } from '../../base/encoding.ts'
import { WaypostError } from '../../base/errors.ts'
import { RECONNECT_GRACE_MS } from '../../base/timeouts.ts'
import { NEVER } from '../../base/units.ts'
import { type PeerId, peerIdText } from '../../identity/peer-id.ts'
import { DENIED } from '../../wire/frame-registry.ts'
import type { AccessFrame, RosterMember } from '../../wire/frames.ts'

/**
 * What the application has granted to a member on a closed edge.
 * @hidden
 */
export interface MemberAccess extends Pick<AccessFrame, 'denied' | 'user'> {
  readonly userId?: string | undefined
  /**
   * The user that the edge has named, if `userId` is unset because we remember another key for that
   * user.
   */
  readonly unconfirmedUserId?: string | undefined
  readonly claims?: Record<string, unknown>
}

export interface KnownMember {
  readonly id: PeerId
  /** Identifies the endpoint. It is the session in base64url. */
  readonly connectionId: string
  readonly peer: Uint8Array
  readonly session: Uint8Array
  address: number
  metadata: Uint8Array
  access?: MemberAccess | undefined
  attendance: 'present' | 'unconfirmed' | 'absent'
  /** When the grace period ends. The value is unused while the member is present. */
  graceUntilMs: number
  /** True while our direct link to the member is alive. */
  isLinked: boolean
  /** True if the member may have joined while we were disconnected. */
  joinedWhileOffline?: boolean
}

/**
 * `left` means that either side left deliberately, `timeout` that the member did not reconnect in
 * time, and `revoked` that either side lost access.
 */
export type Departure = 'left' | 'timeout' | 'revoked'

export type RosterChange =
  | { readonly kind: 'arrived'; readonly member: KnownMember }
  | { readonly kind: 'departed'; readonly member: KnownMember; readonly departure: Departure }
  | { readonly kind: 'described'; readonly member: KnownMember }
  /** Either the member or this client has reconnected. The member's address may have changed. */
  | { readonly kind: 'returned'; readonly member: KnownMember }
  /** The member lost its socket, or its direct link came up or went down. */
  | { readonly kind: 'reachChanged'; readonly member: KnownMember }

/** Returns true if the member lacks a right, which is given as a bit of `DENIED`. */
export function lacks({ access }: Pick<KnownMember, 'access'>, right: number): boolean {
  return ((access?.denied ?? 0) & right) !== 0
}

function deadlineOf({ attendance, isLinked, access, graceUntilMs }: KnownMember): number {
  const isRetainedByLink = isLinked && (attendance === 'unconfirmed' || access === undefined)
  return attendance === 'present' || isRetainedByLink ? NEVER : graceUntilMs
}

export class Roster {
  /**
   * Access rights by connection id, including our own. The edge sends a member's rights before it
   * announces the member.
   */
  readonly access = new Map<string, MemberAccess>()
  readonly #byConnection = new Map<string, KnownMember>()
  readonly #byAddress = new Map<number, KnownMember>()

  get size(): number {
    return this.#byConnection.size
  }

  members(): Iterable<KnownMember> {
    return this.#byConnection.values()
  }

  of(connectionId: string): KnownMember | undefined {
    return this.#byConnection.get(connectionId)
  }

  at(address: number): KnownMember | undefined {
    return this.#byAddress.get(address)
  }

  /** Number of members that can be reached now. */
  get present(): number {
    return this.#byAddress.size
  }

  see(entry: RosterMember): RosterChange[] {
    const connectionId = toBase64url(entry.session)
    const known = this.#byConnection.get(connectionId)
    // Two different peers can have the same session only if the edge is lying.
    if (known !== undefined)
      return equalBytes(known.peer, entry.peer) ? this.#seeAgain(known, entry) : []
    // Copy the fields, because the entry is a view of the whole message.
    const member: KnownMember = {
      id: peerIdText(entry.peer),
      connectionId,
      peer: entry.peer.slice(),
      session: entry.session.slice(),
      address: entry.address,
      metadata: entry.metadata.slice(),
      access: this.access.get(connectionId),
      attendance: 'present',
      graceUntilMs: 0,
      isLinked: false,
    }
    // Removes any member that had this address before.
    const changes = this.leave(entry.address, 'timeout')
    this.#byConnection.set(connectionId, member)
    this.#byAddress.set(member.address, member)
    return [...changes, { kind: 'arrived', member }]
  }

  #seeAgain(known: KnownMember, entry: RosterMember): RosterChange[] {
    this.#vacate(known)
    const changes = this.leave(entry.address, 'timeout')
    known.address = entry.address
    known.attendance = 'present'
    this.#byAddress.set(known.address, known)
    return [
      ...changes,
      { kind: 'returned', member: known },
      ...this.describe(known.address, entry.metadata),
    ]
  }

  leave(address: number, departure: Departure): RosterChange[] {
    const member = this.#byAddress.get(address)
    return member === undefined ? [] : [this.#depart(member, departure)]
  }

  /** Records that the member has lost its socket, and may come back until `untilMs`. */
  miss(address: number, untilMs: number): RosterChange[] {
    const member = this.#byAddress.get(address)
    if (member === undefined) return []
    this.#vacate(member)
    member.attendance = 'absent'
    // A direct link may have outlived the socket, in which case the grace period began only when
    // that link went down.
    member.graceUntilMs = Math.max(member.graceUntilMs, untilMs)
    return [{ kind: 'reachChanged', member }]
  }

  /**
   * Records the state of the direct link. If only that link kept the member in the room, the
   * member's grace period starts when the link goes down.
   */
  setLinked(connectionId: string, isLinked: boolean, nowMs: number): RosterChange[] {
    const member = this.of(connectionId)
    if (member === undefined || member.isLinked === isLinked) return []
    if (deadlineOf(member) === NEVER) member.graceUntilMs = nowMs + RECONNECT_GRACE_MS
    member.isLinked = isLinked
    return [{ kind: 'reachChanged', member }]
  }

  forget(connectionId: string): RosterChange[] {
    const member = this.of(connectionId)
    return member === undefined || member.attendance === 'present'
      ? []
      : [this.#depart(member, 'left')]
  }

  describe(address: number, metadata: Uint8Array): RosterChange[] {
    const member = this.#byAddress.get(address)
    if (member === undefined || equalBytes(member.metadata, metadata)) return []
    member.metadata = metadata.slice()
    return [{ kind: 'described', member }]
  }

  /**
   * Throws if our endpoint lacks a right, because the other members would silently drop its
   * messages.
   */
  requireRight(
    { connectionId }: Pick<KnownMember, 'connectionId'>,
    right: keyof typeof DENIED,
  ): void {
    if (lacks({ access: this.access.get(connectionId) }, DENIED[right]))
      throw new WaypostError('not-allowed', `the user lacks the right '${right}'`)
  }

  setAccess({ session, denied, user }: AccessFrame): RosterChange[] {
    const connectionId = toBase64url(session)
    const member = this.of(connectionId)
    const isSame = member?.access?.user === user && member.access.denied === denied
    try {
      this.access.set(connectionId, { ...JSON.parse(user), denied, user })
    } catch {
      return [] // The edge sent invalid JSON.
    }
    if (member === undefined) return []
    member.access = this.access.get(connectionId)
    return isSame ? [] : [{ kind: 'described', member }]
  }

  /**
   * Records that our socket is lost. Members depart unless a new roster lists them within the grace
   * period.
   */
  socketLost(nowMs: number): void {
    this.#byAddress.clear()
    this.#startGrace('present', 'unconfirmed', nowMs)
  }

  /**
   * Records that a new roster is complete. Members that it does not list may be reconnecting too,
   * so their grace period starts now.
   */
  rosterComplete(nowMs: number): void {
    this.#startGrace('unconfirmed', 'absent', nowMs)
  }

  #startGrace(from: KnownMember['attendance'], to: KnownMember['attendance'], nowMs: number): void {
    for (const member of this.members()) {
      if (member.attendance !== from) continue
      member.attendance = to
      member.graceUntilMs = nowMs + RECONNECT_GRACE_MS
    }
  }

  departOverdue(nowMs: number): RosterChange[] {
    const overdue = [...this.members()].filter((member) => deadlineOf(member) <= nowMs)
    return overdue.map((member) => this.#depart(member, 'timeout'))
  }

  departAll(departure: Departure): RosterChange[] {
    return [...this.members()].map((member) => this.#depart(member, departure))
  }

  /** Returns when the next grace period ends, or Infinity if no member is in one. */
  nextOverdueMs(): number {
    let next = NEVER
    if (this.present < this.size)
      for (const member of this.members()) next = Math.min(next, deadlineOf(member))
    return next
  }

  #depart(member: KnownMember, departure: Departure): RosterChange {
    this.#byConnection.delete(member.connectionId)
    this.access.delete(member.connectionId)
    this.#vacate(member)
    return { kind: 'departed', member, departure }
  }

  #vacate(member: KnownMember): void {
    if (this.#byAddress.get(member.address) === member) this.#byAddress.delete(member.address)
  }
}
