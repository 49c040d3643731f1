// The members of a room, each with the snapshot (a `Peer`) that the application sees of it.
//
// A member has an entry from its arrival on. It is *listed* between its `join` and `leave` events,
// and its entry stays after that, until its last messages have been delivered.

import { type KnownMember, lacks } from '../../../protocol/core/room/client/roster.ts'
import { DENIED } from '../../../protocol/core/wire/frame-registry.ts'
import type { Fields, PeerState, RoomPeer, Via } from '../api.ts'
import { nowMs } from '../base/clock.ts'
import { type Endpoint, isServerUser, toContact } from '../base/endpoint.ts'
import type { Links } from '../link/links.ts'

export interface TrackedMember {
  readonly endpoint: KnownMember
  /** Each change creates a new snapshot, so that React detects it. */
  peer: RoomPeer<Fields>
  /** The member's user and rights when the snapshot was made. */
  access?: Endpoint['access']
  isListed?: boolean
  /** When we last delivered a message from the member. */
  receivedAtMs?: number
}

/** The membership machine, which knows who has departed. */
interface MembershipMachine {
  has(connectionId: string): boolean
}

export class MemberList {
  readonly #links: Links
  readonly #membership: MembershipMachine
  /** By connection id. The listed ones are in the order of their `join` events. */
  readonly #entries = new Map<string, TrackedMember>()
  /** The cached value of `peers`. */
  #peers: readonly RoomPeer<Fields>[] | undefined

  constructor(links: Links, membership: MembershipMachine) {
    this.#links = links
    this.#membership = membership
  }

  /** The listed people. The array stays the same until one of them changes. */
  get peers(): readonly RoomPeer<Fields>[] {
    this.#peers ??= this.#listed.filter((peer) => !isServerUser(peer))
    return this.#peers
  }

  get servers(): readonly RoomPeer<Fields>[] {
    return this.#listed.filter(isServerUser)
  }

  /** The current members, including those that are not listed yet. */
  get everyone(): readonly KnownMember[] {
    return [...this.#entries.values()]
      .map(({ endpoint }) => endpoint)
      .filter((endpoint) => this.has(endpoint.connectionId))
  }

  /** Like `everyone`, but only the member with this connection id. */
  only(connectionId: string): readonly KnownMember[] {
    const member = this.get(connectionId)
    return member !== undefined && this.has(connectionId) ? [member.endpoint] : []
  }

  /** Also returns the entry of a member that has departed, for as long as we keep it. */
  get(connectionId: string): TrackedMember | undefined {
    return this.#entries.get(connectionId)
  }

  /** False for a member that has departed, even while we keep its entry. */
  has(connectionId: string): boolean {
    return this.#entries.has(connectionId) && this.#membership.has(connectionId)
  }

  /** A member without a socket can still be reached directly, or through another member. */
  isReachable(endpoint: KnownMember): boolean {
    const link = this.#links.findByEndpoint(endpoint)
    const isLinked = link !== undefined && (link.isDirectAlive || Boolean(link.confirmedCircuit))
    return endpoint.attendance === 'present' || isLinked
  }

  /** Of a peer's endpoints, prefers the reachable one from which we have heard most recently. */
  mostActive(endpoints: readonly KnownMember[]): KnownMember {
    const reachable = endpoints.filter((endpoint) => this.isReachable(endpoint))
    const heardAtMs = ({ connectionId }: KnownMember) => this.get(connectionId)?.receivedAtMs ?? 0

    const [latest] = reachable.sort((one, other) => heardAtMs(other) - heardAtMs(one))
    return latest ?? (endpoints[0] as KnownMember)
  }

  /** True if a listed member's path, user or rights differ from its snapshot. */
  isOutdated(connectionId: string): boolean {
    const member = this.get(connectionId)
    if (!member?.isListed || !this.has(connectionId)) {
      return false
    }

    const { peer, access, endpoint } = member
    const hasSameAccess =
      access?.user === endpoint.access?.user && access?.denied === endpoint.access?.denied
    return !hasSameAccess || peer.via !== this.#findVia(connectionId)
  }

  // ---- changes ----------------------------------------------------------------------------------

  /** Adds an entry that is not listed yet. It replaces the one from an earlier visit. */
  add(endpoint: KnownMember): void {
    const peer = this.#createSnapshot(endpoint, 'connected', {})
    this.#entries.set(endpoint.connectionId, { endpoint, peer })
  }

  /** Gives the member a new snapshot, and lists it. */
  show(member: TrackedMember, state: PeerState, presence: Fields): void {
    const { endpoint } = member
    member.peer = this.#createSnapshot(
      endpoint,
      state,
      lacks(endpoint, DENIED.presence) ? {} : presence,
    )
    member.access = endpoint.access
    this.#peers = undefined

    if (!member.isListed) {
      // Move the entry to the end, behind those that were listed earlier.
      this.#entries.delete(endpoint.connectionId)
      this.#entries.set(endpoint.connectionId, member)
      member.isListed = true
    }
  }

  markReceived(member: TrackedMember): void {
    member.receivedAtMs = nowMs()
  }

  hide(member: TrackedMember): void {
    member.isListed = false
    this.#peers = undefined
  }

  /** Deletes the entry of a member that is no longer listed. */
  delete(connectionId: string): void {
    this.#entries.delete(connectionId)
  }

  clear(): void {
    this.#entries.clear()
    this.#peers = undefined
  }

  // ---- snapshots --------------------------------------------------------------------------------

  get #listed(): RoomPeer<Fields>[] {
    return [...this.#entries.values()].filter(({ isListed }) => isListed).map(({ peer }) => peer)
  }

  #createSnapshot(endpoint: Endpoint, state: PeerState, presence: Fields): RoomPeer<Fields> {
    const { connectionId } = endpoint
    const via = this.#findVia(connectionId)
    return { ...toContact(endpoint), connectionId, state, presence, via } as RoomPeer<Fields>
  }

  #findVia(connectionId: string): Via | undefined {
    const link = this.#links.all.get(connectionId)

    // If no relay is available, a link keeps using an unresponsive direct path. Report the peer as
    // unreachable in that case.
    return link?.via === 'direct' && !link.isDirectAlive ? undefined : link?.via
  }
}
