// The members of a room, as the edge has reported them. The edge decides who leaves, so the list
// does not change while our own socket is lost. A *listing* is what the edge sends about a member.
//
// There is one exception. An edge that has restarted knows nobody, and cannot announce that a
// former member has not returned. Such members are *missing*. We give them the usual time to
// reconnect, and then remove them.
//
// The *log* is the room's numbered sequence of joins and leaves, and a restart begins a new one.
// log-reader.ts applies it to this roster, whose methods return the changes that they have made.

import { equalBytes } from '../../base/bytes.ts'
import { toBase64url } from '../../base/encoding.ts'
import { WaypostError } from '../../base/errors.ts'
import { RECONNECT_GRACE_MS } from '../../base/timeouts.ts'
import { NEVER } from '../../base/units.ts'
import { type PeerId, peerIdText } from '../../identity/peer-id.ts'
import { DENIED } from '../../wire/frame-registry.ts'
import type { AccessFrame, RosterMember } from '../../wire/frames.ts'
import { lacks, type MemberAccess, toMemberAccess } from './member-access.ts'

export { lacks, type MemberAccess } from './member-access.ts'

/** The `connectedAtMs` of a member that has no socket. */
export const NOT_CONNECTED = 0

export interface KnownMember {
  readonly id: PeerId
  /** Identifies the *endpoint*, one running client of the peer. */
  readonly connectionId: string
  /** `id` as bytes. */
  readonly peer: Uint8Array
  /** `connectionId` as bytes. */
  readonly session: Uint8Array
  /** What the member presented when it joined. It is fixed until the member leaves. */
  readonly credentials: Uint8Array
  /** The number by which the room's frames refer to the member. */
  address: number
  /** The position of the member's join in the log. 0 while it is missing. */
  joinPosition: number
  /** Since when the member has been connected, by the edge's clock, or `NOT_CONNECTED`. */
  connectedAtMs: number
  metadata: Uint8Array
  access?: MemberAccess | undefined
  attendance: Attendance
}

type Attendance =
  | 'present'
  /** We have lost our own socket, and so do not know. */
  | 'unconfirmed'
  /** The member has lost its socket. */
  | 'reconnecting'
  /** The member has not returned since the edge restarted. Its address is no longer valid. */
  | 'missing'

/**
 * `left` means that either side left deliberately, `timeout` that the member did not reconnect in
 * time, and `revoked` that either side lost access.
 */
export type Departure = 'left' | 'timeout' | 'revoked'

export type RosterChange =
  | { readonly kind: 'arrived'; readonly member: KnownMember }
  | { readonly kind: 'departed'; readonly member: KnownMember; readonly departure: Departure }
  /** The member's metadata or rights have changed. */
  | { readonly kind: 'entryChanged'; readonly member: KnownMember }
  /** Either the member or this client has reconnected. The member's address may have changed. */
  | { readonly kind: 'returned'; readonly member: KnownMember }
  /** The member can no longer be reached, because it is reconnecting or missing. */
  | { readonly kind: 'reachChanged'; readonly member: KnownMember }

export class Roster {
  /**
   * Access rights by connection id, including our own. The edge sends a member's rights before it
   * announces the member.
   */
  readonly access = new Map<string, MemberAccess>()
  readonly #byConnection = new Map<string, KnownMember>()
  /** All members except the missing ones. */
  readonly #byAddress = new Map<number, KnownMember>()
  /** `#setAttendance` keeps these two sets up to date. */
  readonly #present = new Set<KnownMember>()
  readonly #missing = new Set<KnownMember>()
  #missingUntilMs = NEVER

  get size(): number {
    return this.#byConnection.size
  }

  members(): Iterable<KnownMember> {
    return this.#byConnection.values()
  }

  /** Looks up a member by its connection id. */
  get(connectionId: string): KnownMember | undefined {
    return this.#byConnection.get(connectionId)
  }

  /** Looks up a member by its address in the current log. */
  at(address: number): KnownMember | undefined {
    return this.#byAddress.get(address)
  }

  /**
   * Throws if our endpoint lacks a right, because the other members would silently drop its
   * messages.
   */
  requireRight(
    { connectionId }: Pick<KnownMember, 'connectionId'>,
    right: keyof typeof DENIED,
  ): void {
    if (lacks({ access: this.access.get(connectionId) }, DENIED[right])) {
      throw new WaypostError('not-allowed', `the user lacks the right '${right}'`)
    }
  }

  /** Number of members that can be reached now. */
  get presentCount(): number {
    return this.#present.size
  }

  /** When we give up on the missing members, if there are any. */
  get missingUntilMs(): number {
    return this.#missing.size > 0 ? this.#missingUntilMs : NEVER
  }

  // ---- changes that the edge reports ------------------------------------------------------------

  /** Adds or updates a member from a listing that the edge has sent. */
  upsert(listing: RosterMember): RosterChange[] {
    const connectionId = toBase64url(listing.session)
    const known = this.get(connectionId)
    if (known === undefined) {
      return this.#add(connectionId, listing)
    }

    // Two different peers can have the same session only if the edge is lying.
    if (!equalBytes(known.peer, listing.peer)) {
      return []
    }

    if (equalBytes(known.credentials, listing.credentials)) {
      return this.#update(known, listing)
    }

    // The same session has new credentials, so the endpoint has left and joined again. We keep
    // its rights, because the new ones have already arrived.
    this.#remove(known)
    const departure: RosterChange = { kind: 'departed', member: known, departure: 'left' }
    return [departure, ...this.#add(connectionId, listing)]
  }

  /** Makes the list equal to the edge's, apart from the missing members. */
  reconcile(listings: readonly RosterMember[]): RosterChange[] {
    const listed = new Set(listings.map(({ session }) => toBase64url(session)))
    const unlisted = [...this.#byAddress.values()].filter(
      (member) => !listed.has(member.connectionId),
    )
    const departures = unlisted.map((member) => this.#depart(member, 'timeout'))

    return [...departures, ...listings.flatMap((listing) => this.#reconcileListing(listing))]
  }

  /**
   * Applies one listing of the edge's list. If the replayed log has already brought the member up
   * to date, only its metadata can differ, and we do not report it as having returned.
   */
  #reconcileListing(listing: RosterMember): RosterChange[] {
    const known = this.at(listing.address)
    const isUpToDate =
      known?.attendance === 'present' &&
      known.connectedAtMs === listing.connectedAtMs &&
      known.joinPosition === listing.joinPosition

    return isUpToDate ? this.setMetadata(listing.address, listing.metadata) : this.upsert(listing)
  }

  #add(connectionId: string, listing: RosterMember): RosterChange[] {
    // Copy the fields, because the listing is a view of the whole message.
    const member: KnownMember = {
      id: peerIdText(listing.peer),
      connectionId,
      peer: listing.peer.slice(),
      session: listing.session.slice(),
      credentials: listing.credentials.slice(),
      address: listing.address,
      joinPosition: 0,
      connectedAtMs: NOT_CONNECTED,
      metadata: listing.metadata.slice(),
      access: this.access.get(connectionId),
      attendance: 'reconnecting',
    }

    this.#byConnection.set(connectionId, member)
    return [...this.#assignAddress(member, listing), { kind: 'arrived', member }]
  }

  #update(member: KnownMember, listing: RosterMember): RosterChange[] {
    const displaced = this.#assignAddress(member, listing)
    const kind = member.attendance === 'present' ? 'returned' : 'reachChanged'
    return [...displaced, { kind, member }, ...this.setMetadata(member.address, listing.metadata)]
  }

  /** Moves the member to the listing's address, and removes any other member that had it before. */
  #assignAddress(member: KnownMember, listing: RosterMember): RosterChange[] {
    this.#releaseAddress(member)
    const displaced = this.leave(listing.address, 'timeout')

    member.address = listing.address
    member.joinPosition = listing.joinPosition
    member.connectedAtMs = listing.connectedAtMs
    this.#byAddress.set(member.address, member)

    const isReconnecting = listing.connectedAtMs === NOT_CONNECTED
    this.#setAttendance(member, isReconnecting ? 'reconnecting' : 'present')

    return displaced
  }

  leave(address: number, departure: Departure): RosterChange[] {
    const member = this.#byAddress.get(address)
    return member === undefined ? [] : [this.#depart(member, departure)]
  }

  markReconnecting(address: number): RosterChange[] {
    const member = this.#byAddress.get(address)
    if (member === undefined) {
      return []
    }

    this.#setAttendance(member, 'reconnecting')
    member.connectedAtMs = NOT_CONNECTED

    return [{ kind: 'reachChanged', member }]
  }

  setMetadata(address: number, metadata: Uint8Array): RosterChange[] {
    const member = this.#byAddress.get(address)
    if (member === undefined || equalBytes(member.metadata, metadata)) {
      return []
    }

    member.metadata = metadata.slice()
    return [{ kind: 'entryChanged', member }]
  }

  /** Stores an endpoint's rights, which may arrive before the endpoint has joined. */
  setAccess(frame: AccessFrame): (RosterChange | { kind: 'drop'; reason: 'malformed' })[] {
    // Only a faulty edge sends a malformed frame. The endpoint then keeps the rights that it had.
    const access = toMemberAccess(frame)
    if (access === undefined) {
      return [{ kind: 'drop', reason: 'malformed' }]
    }

    const connectionId = toBase64url(frame.session)
    this.access.set(connectionId, access)

    const member = this.get(connectionId)
    if (member === undefined) {
      return []
    }

    const isSame = member.access?.user === access.user && member.access.denied === access.denied
    member.access = access
    return isSame ? [] : [{ kind: 'entryChanged', member }]
  }

  // ---- lost sockets and restarts ----------------------------------------------------------------

  /** Call this when our own socket is lost, because we then no longer know who is present. */
  unconfirmAll(): void {
    for (const member of [...this.#present]) {
      this.#setAttendance(member, 'unconfirmed')
    }
  }

  /** Call this when the edge has restarted. Each member is missing until it returns. */
  onRestart(nowMs: number): void {
    this.#byAddress.clear()
    this.#missingUntilMs = nowMs + RECONNECT_GRACE_MS

    for (const member of this.members()) {
      this.#setAttendance(member, 'missing')
      member.joinPosition = 0
      member.connectedAtMs = NOT_CONNECTED
    }
  }

  missing(): KnownMember[] {
    return [...this.#missing]
  }

  revokeMissing({ peer, session }: Pick<RosterMember, 'peer' | 'session'>): RosterChange[] {
    return this.missing()
      .filter((member) => equalBytes(member.peer, peer) && equalBytes(member.session, session))
      .map((member) => this.#depart(member, 'revoked'))
  }

  /** Call this at `missingUntilMs`. */
  departMissing(): RosterChange[] {
    return this.missing().map((member) => this.#depart(member, 'timeout'))
  }

  departAll(departure: Departure): RosterChange[] {
    return [...this.members()].map((member) => this.#depart(member, departure))
  }

  #depart(member: KnownMember, departure: Departure): RosterChange {
    this.#remove(member)
    this.access.delete(member.connectionId)

    return { kind: 'departed', member, departure }
  }

  #remove(member: KnownMember): void {
    this.#byConnection.delete(member.connectionId)
    this.#releaseAddress(member)
    this.#present.delete(member)
    this.#missing.delete(member)
  }

  #releaseAddress(member: KnownMember): void {
    if (this.#byAddress.get(member.address) === member) {
      this.#byAddress.delete(member.address)
    }
  }

  #setAttendance(member: KnownMember, attendance: Attendance): void {
    member.attendance = attendance
    this.#present.delete(member)
    this.#missing.delete(member)

    if (attendance === 'present') {
      this.#present.add(member)
    } else if (attendance === 'missing') {
      this.#missing.add(member)
    }
  }
}
