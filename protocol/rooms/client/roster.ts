// The members of a room, as the edge has reported them in its listings. The edge decides who
// leaves, so the list does not change while our own socket is lost.
//
// There is one exception. An edge that has restarted knows nobody, and cannot announce that a
// former member has not returned. Such members are *missing*. We give them the usual time to
// reconnect, and then remove them.

import { BoundedMap } from '../../core/base/containers/bounded-map.ts'
import { WaypostError } from '../../core/base/errors.ts'
import { equalBytes } from '../../core/base/formats/bytes.ts'
import { toBase64url } from '../../core/base/formats/encoding.ts'
import { RECONNECT_GRACE_MS } from '../../core/base/timeouts.ts'
import { NEVER } from '../../core/base/units.ts'
import { type PeerId, peerIdText } from '../../core/identity/peer-id.ts'
import { DENIED } from '../../core/wire/frame-registry.ts'
import type { AccessFrame, FrameOf, Mark, RosterMember } from '../../core/wire/frames.ts'

/** The `connectedAtMs` of a member that has no socket. */
export const NOT_CONNECTED = 0

/**
 * We keep the rights of this many former members. The edge states a member's rights just before it
 * lists the member, and the end of its earlier stay can come in between.
 */
const FORMER_RIGHTS_MAX = 2_000

export interface KnownMember {
  readonly id: PeerId
  /** Identifies the endpoint among those of its peer. */
  readonly connectionId: string
  /** `id` as bytes. */
  readonly peer: Uint8Array
  /** `connectionId` as bytes. */
  readonly session: Uint8Array
  /** What the member presented when it joined. It is fixed until the member leaves. */
  readonly credentials: Uint8Array
  /** The number by which the room's frames refer to the member. */
  address: number
  /** When the member joined, by the edge's clock. After a restart, it is when it returned. */
  sinceMs: number
  /** Since when the member has been connected, or `NOT_CONNECTED`. */
  connectedAtMs: number
  /** Its latest broadcast that the edge knew of when it last listed the member. */
  mark: Mark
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

export type RosterEvent =
  /** In a small room, `hello` is a frame for the link to a member that has just joined. */
  | { readonly kind: 'arrived'; readonly member: KnownMember; readonly hello?: Uint8Array }
  /** `atMs` is the edge's time, or 0 if the edge has not reported this. */
  | {
      readonly kind: 'departed'
      readonly member: KnownMember
      readonly departure: Departure
      readonly atMs: number
    }
  /** Someone who had left already has lost access. */
  | {
      readonly kind: 'revoked'
      readonly endpoint: Pick<KnownMember, 'id' | 'connectionId'>
      readonly atMs: number
    }
  /** The member's metadata or rights have changed. */
  | { readonly kind: 'entryChanged'; readonly member: KnownMember }
  /** The member or this client has lost its socket, or has a new one. */
  | { readonly kind: 'reachChanged'; readonly member: KnownMember }
  /** The member has sent a frame: for our link, unreliably to everyone, or into the log. */
  | {
      readonly kind: 'received'
      readonly frameKind: 'relay' | 'broadcast' | 'logged'
      readonly member: KnownMember
      readonly payload: Uint8Array
    }
  | { readonly kind: 'drop'; readonly reason: 'malformed' | 'unknown-peer' }

export class Roster {
  /** Access rights by connection id, including our own. */
  readonly access = new Map<string, MemberAccess>()

  readonly #ownSession: Uint8Array
  /** True if a member that loses its socket departs at once, without a grace period. */
  readonly #dropsLostMembers: boolean

  readonly #byConnection = new Map<string, KnownMember>()
  /** All members except the missing ones. */
  readonly #byAddress = new Map<number, KnownMember>()
  readonly #present = new Set<KnownMember>()
  #missingUntilMs = 0

  readonly #formerMembers = new BoundedMap<string, true>(FORMER_RIGHTS_MAX, (_, connectionId) => {
    if (!this.#byConnection.has(connectionId)) {
      this.access.delete(connectionId)
    }
  })

  constructor(ownSession: Uint8Array, dropsLostMembers: boolean) {
    this.#ownSession = ownSession
    this.#dropsLostMembers = dropsLostMembers
  }

  get size(): number {
    return this.#byConnection.size
  }

  /** Number of members that can be reached now. */
  get presentCount(): number {
    return this.#present.size
  }

  /** When we give up on the missing members, if there are any. */
  get missingUntilMs(): number {
    return this.#byAddress.size < this.size ? this.#missingUntilMs : NEVER
  }

  members(): Iterable<KnownMember> {
    return this.#byConnection.values()
  }

  missing(): KnownMember[] {
    return [...this.members()].filter(({ attendance }) => attendance === 'missing')
  }

  /** Looks up a member by its connection id. */
  get(connectionId: string): KnownMember | undefined {
    return this.#byConnection.get(connectionId)
  }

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

  // ---- what the edge reports --------------------------------------------------------------------

  /** Applies a member's new state. */
  apply(listing: RosterMember, hello?: Uint8Array): RosterEvent[] {
    return this.#isGone(listing) ? this.#leave(listing) : this.#upsert(listing, hello)
  }

  receive(frame: FrameOf<'relay' | 'broadcast' | 'logged'>): RosterEvent[] {
    const { kind: frameKind, address, payload } = frame
    const member = this.#byAddress.get(address)

    return [
      member
        ? { kind: 'received', frameKind, member, payload }
        : { kind: 'drop', reason: 'unknown-peer' },
    ]
  }

  setMetadata(address: number, metadata: Uint8Array): RosterEvent[] {
    const member = this.#byAddress.get(address)
    if (member === undefined || equalBytes(member.metadata, metadata)) {
      return []
    }

    member.metadata = metadata.slice()
    return [{ kind: 'entryChanged', member }]
  }

  /** Stores an endpoint's rights, which arrive before its listing. */
  setAccess(frame: AccessFrame): RosterEvent[] {
    // Only a faulty edge sends a malformed frame. The endpoint then keeps the rights that it had.
    const access = toMemberAccess(frame)
    if (access === undefined) {
      return [{ kind: 'drop', reason: 'malformed' }]
    }

    const connectionId = toBase64url(frame.session)
    this.access.set(connectionId, access)

    const member = this.get(connectionId)
    if (member === undefined) {
      this.#formerMembers.delete(connectionId)
      return []
    }

    const isSame = member.access?.user === access.user && member.access.denied === access.denied
    member.access = access
    return isSame ? [] : [{ kind: 'entryChanged', member }]
  }

  /**
   * Applies what a new socket has received: the listings of the members and of those who have left,
   * and the frames that were logged since `positionMs`. The events are in their original order.
   */
  enter(
    listings: readonly RosterMember[],
    logged: readonly FrameOf<'logged'>[],
    { positionMs, hasRestarted }: { positionMs: number; hasRestarted: boolean },
    nowMs: number,
  ): RosterEvent[] {
    const steps = logged.map((frame) => ({ atMs: frame.atMs, apply: () => this.receive(frame) }))

    for (const listing of listings) {
      // We have not seen the end of this stay if it is new to us, or if we still know the member.
      const knownSinceMs = this.get(toBase64url(listing.session))?.sinceMs
      const isUnseen = listing.sinceMs > positionMs && !this.#dropsLostMembers
      const isGone = this.#isGone(listing)

      if (!isGone || isUnseen || listing.sinceMs === knownSinceMs) {
        steps.push({ atMs: listing.sinceMs, apply: () => this.#upsert(listing) })
      }

      if (isGone) {
        steps.push({ atMs: listing.changedAtMs, apply: () => this.#leave(listing) })
      }
    }

    this.#byAddress.clear()
    for (const member of this.members()) {
      this.#setAttendance(member, 'missing')
    }

    steps.sort((one, other) => one.atMs - other.atMs)
    const events = steps.flatMap(({ apply }) => apply())

    if (hasRestarted) {
      this.#missingUntilMs = nowMs + RECONNECT_GRACE_MS
    }

    const unlisted = this.missing().map(
      (member): RosterEvent =>
        nowMs < this.#missingUntilMs
          ? { kind: 'reachChanged', member }
          : this.#depart(member, 'timeout'),
    )
    return [...events, ...unlisted]
  }

  /** Call this when our own socket is lost, because we then no longer know who is present. */
  unconfirmAll(): void {
    for (const member of this.#present) {
      member.attendance = 'unconfirmed'
    }

    this.#present.clear()
  }

  /** Call this at `missingUntilMs`. */
  departMissing(): RosterEvent[] {
    return this.missing().map((member) => this.#depart(member, 'timeout'))
  }

  departAll(departure: Departure): RosterEvent[] {
    return [...this.members()].map((member) => this.#depart(member, departure))
  }

  #isGone({ state }: RosterMember): boolean {
    return state !== 'connected' && (state !== 'reconnecting' || this.#dropsLostMembers)
  }

  #upsert(listing: RosterMember, hello?: Uint8Array): RosterEvent[] {
    const connectionId = toBase64url(listing.session)
    const known = this.get(connectionId)

    // Two different peers can have the same session only if the edge is lying.
    const isContradiction = known !== undefined && !equalBytes(known.peer, listing.peer)
    if (isContradiction || equalBytes(listing.session, this.#ownSession)) {
      return []
    }

    // With other credentials, the endpoint has left and joined again. Whoever else had the address
    // has left too.
    const isSameStay = known !== undefined && equalBytes(known.credentials, listing.credentials)
    const replaced = new Set([isSameStay ? undefined : known, this.#byAddress.get(listing.address)])
    const departures = [...replaced].flatMap((member) =>
      member === undefined || (isSameStay && member === known) ? [] : this.#depart(member, 'left'),
    )

    const member = isSameStay ? known : this.#add(connectionId, listing)
    this.#releaseAddress(member)
    this.#byAddress.set(listing.address, member)

    const isConnected = listing.state === 'connected'
    this.#setAttendance(member, isConnected ? 'present' : 'reconnecting')
    member.connectedAtMs = isConnected ? listing.changedAtMs : NOT_CONNECTED
    member.address = listing.address
    member.sinceMs = listing.sinceMs
    member.mark = listing.mark

    if (!isSameStay) {
      return [...departures, { kind: 'arrived', member, ...(hello?.length && { hello }) }]
    }

    const changes = this.#isGone(listing) ? [] : this.setMetadata(member.address, listing.metadata)
    return [...departures, { kind: 'reachChanged', member }, ...changes]
  }

  #add(connectionId: string, listing: RosterMember): KnownMember {
    // Copy the fields, because the listing is a view of the whole message.
    const member: KnownMember = {
      id: peerIdText(listing.peer),
      connectionId,
      peer: listing.peer.slice(),
      session: listing.session.slice(),
      credentials: listing.credentials.slice(),
      metadata: listing.metadata.slice(),
      access: this.access.get(connectionId),
      address: listing.address,
      sinceMs: listing.sinceMs,
      mark: listing.mark,
      connectedAtMs: NOT_CONNECTED,
      attendance: 'reconnecting',
    }

    this.#byConnection.set(connectionId, member)
    return member
  }

  #leave({ peer, session, address, state, mark, changedAtMs }: RosterMember): RosterEvent[] {
    const endpoint = { id: peerIdText(peer), connectionId: toBase64url(session) }
    const member = this.get(endpoint.connectionId)

    const isMissing = member?.attendance === 'missing'
    const isThisStay = isMissing ? state === 'revoked' : member?.address === address

    if (member?.id !== endpoint.id || !isThisStay) {
      return state === 'revoked' ? [{ kind: 'revoked', endpoint, atMs: changedAtMs }] : []
    }

    member.mark = mark
    const departure = state === 'closed' ? 'left' : state === 'revoked' ? state : 'timeout'
    return [this.#depart(member, departure, changedAtMs)]
  }

  #depart(member: KnownMember, departure: Departure, atMs = 0): RosterEvent {
    this.#byConnection.delete(member.connectionId)
    this.#releaseAddress(member)
    this.#present.delete(member)
    this.#formerMembers.set(member.connectionId, true)

    return { kind: 'departed', member, departure, atMs }
  }

  #releaseAddress(member: KnownMember): void {
    if (this.#byAddress.get(member.address) === member) {
      this.#byAddress.delete(member.address)
    }
  }

  #setAttendance(member: KnownMember, attendance: Attendance): void {
    member.attendance = attendance
    member.connectedAtMs = NOT_CONNECTED

    if (attendance === 'present') {
      this.#present.add(member)
    } else {
      this.#present.delete(member)
    }
  }
}

// ---- rights -------------------------------------------------------------------------------------
//
// A closed edge states a member's rights in an `access` frame, and the other members enforce them.

/**
 * What the application has granted to a member, on an edge with access control.
 * @hidden
 */
export interface MemberAccess extends Pick<AccessFrame, 'denied' | 'user'> {
  readonly userId?: string | undefined
  readonly claims?: Record<string, unknown> | undefined

  // The client sets these two itself (client/host/feature-registry.ts).

  /** True if the member's key contradicts the user that the edge has named. It has no rights. */
  readonly isImpostor?: boolean
  /** For an impostor, the access that the edge has stated. */
  readonly stated?: MemberAccess
}

/** The frame's `user` holds `userId` and `claims` as JSON. Returns undefined if that is invalid. */
function toMemberAccess({ denied, user }: AccessFrame): MemberAccess | undefined {
  try {
    // A malicious edge must not be able to set any other field. Nor may it name a user with a value
    // such as `['ada']`, which looks like an id when it is shown, but has no key to be checked.
    const { userId, claims } = JSON.parse(user)
    const isValid = userId === undefined || typeof userId === 'string'
    return isValid ? { denied, user, userId, claims } : undefined
  } catch {
    return undefined
  }
}

/** Returns true if the member lacks a right, which is given as a bit of `DENIED`. */
export function lacks(member: { access?: MemberAccess | undefined }, right: number): boolean {
  return ((member.access?.denied ?? 0) & right) !== 0
}
