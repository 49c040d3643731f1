// The members of a room, each with the snapshot that the application sees of it. A member is one
// running client, such as a browser tab, so the same peer can be several members.
//
// The application's events lag behind the room, so two facts about a member are independent. It is
// *current* from its arrival until its departure, and *listed* from its `join` event until its
// `leave` event. Its entry outlasts both, until its last messages have been delivered.

import { isServerUser } from '../../../protocol/core/access/server-user.ts'
import {
  type KnownMember,
  lacks,
  type MemberAccess,
} from '../../../protocol/core/room/client/roster.ts'
import { DENIED } from '../../../protocol/core/wire/frame-registry.ts'
import type { Fields, PeerState, RoomPeer, Via } from '../api.ts'
import { toContact } from '../base/endpoint.ts'
import type { Links } from '../link/links.ts'

export interface MemberEntry {
  /** The room's connection updates this object in place, for example when its rights change. */
  readonly member: KnownMember
  /** Each change creates a new snapshot, so that React detects it. */
  snapshot: RoomPeer<Fields>
  /** The member's user and rights when the snapshot was made. */
  access?: MemberAccess | undefined
  isListed?: boolean
  /** When we last delivered a message from the member. */
  receivedAtMs?: number
}

/** The connection ids of the members that have arrived and not departed. */
interface CurrentIds {
  has(connectionId: string): boolean
}

export class MemberList {
  readonly #links: Links
  readonly #currentIds: CurrentIds
  /** By connection id. The listed ones are in the order of their `join` events. */
  readonly #entries = new Map<string, MemberEntry>()
  #cachedPeers: readonly RoomPeer<Fields>[] | undefined

  constructor(links: Links, currentIds: CurrentIds) {
    this.#links = links
    this.#currentIds = currentIds
  }

  // ---- listed members ---------------------------------------------------------------------------

  /** The value of `room.peers`. The array stays the same until one of them changes. */
  get peers(): readonly RoomPeer<Fields>[] {
    this.#cachedPeers ??= [...this.#entries.values()]
      .filter(({ isListed }) => isListed)
      .map(({ snapshot }) => snapshot)

    return this.#cachedPeers
  }

  /** True if a listed member's path, user or rights differ from its snapshot. */
  isOutdated(connectionId: string): boolean {
    const entry = this.entryOf(connectionId)
    if (!entry?.isListed || !this.isCurrent(connectionId)) {
      return false
    }

    const { snapshot, access, member } = entry
    const hasSameAccess =
      access?.user === member.access?.user && access?.denied === member.access?.denied
    return !hasSameAccess || snapshot.via !== this.#findVia(member)
  }

  // ---- current members --------------------------------------------------------------------------

  get current(): readonly KnownMember[] {
    return [...this.#entries.values()]
      .map(({ member }) => member)
      .filter((member) => this.isCurrent(member.connectionId))
  }

  isCurrent(connectionId: string): boolean {
    return this.#entries.has(connectionId) && this.#currentIds.has(connectionId)
  }

  /** A member without a socket can still be reached directly, or through another member. */
  isReachable(member: KnownMember): boolean {
    const link = this.#links.findByEndpoint(member)
    const hasSocket = member.attendance === 'present'
    const isForwardedByMember = link?.hasConfirmedCircuit === true

    return hasSocket || link?.isDirectAlive || isForwardedByMember
  }

  /** Prefers the reachable member from which we have heard most recently. Needs at least one. */
  mostActive(members: readonly KnownMember[]): KnownMember {
    const reachable = members.filter((member) => this.isReachable(member))
    const heardAtMs = (member: KnownMember) => this.entryOf(member.connectionId)?.receivedAtMs ?? 0

    const [latest] = reachable.sort((one, other) => heardAtMs(other) - heardAtMs(one))
    return latest ?? (members[0] as KnownMember)
  }

  // ---- entries ----------------------------------------------------------------------------------

  /** Also finds a member that has departed, for as long as we keep its entry. */
  entryOf(connectionId: string): MemberEntry | undefined {
    return this.#entries.get(connectionId)
  }

  /** Adds an entry that is not listed yet. It replaces the one from an earlier visit. */
  add(member: KnownMember): void {
    const snapshot = this.#createSnapshot(member, 'connected', {})
    this.#entries.set(member.connectionId, { member, snapshot })
  }

  /** Gives the member a new snapshot, and lists it if it is not listed yet. */
  list(entry: MemberEntry, state: PeerState, presence: Fields): void {
    const { member } = entry
    const maySharePresence = !lacks(member, DENIED.presence)
    entry.snapshot = this.#createSnapshot(member, state, maySharePresence ? presence : {})
    entry.access = member.access
    this.#cachedPeers = undefined

    if (!entry.isListed) {
      // Move the entry to the end, behind those that were listed earlier.
      this.#entries.delete(member.connectionId)
      this.#entries.set(member.connectionId, entry)
      entry.isListed = true
    }
  }

  unlist(entry: MemberEntry): void {
    entry.isListed = false
    this.#cachedPeers = undefined
  }

  /** Deletes the entry of a member that is no longer listed. */
  delete(connectionId: string): void {
    this.#entries.delete(connectionId)
  }

  clear(): void {
    this.#entries.clear()
    this.#cachedPeers = undefined
  }

  #createSnapshot(member: KnownMember, state: PeerState, presence: Fields): RoomPeer<Fields> {
    const { connectionId } = member
    const via = this.#findVia(member)
    const contact = toContact(member)
    const marks = { isSelf: false, isServer: isServerUser(contact) }

    return { ...contact, ...marks, connectionId, state, presence, via } as RoomPeer<Fields>
  }

  #findVia(member: KnownMember): Via | undefined {
    const link = this.#links.findByEndpoint(member)

    // If no relay is available, a link keeps using an unresponsive direct path. Report the peer as
    // unreachable in that case.
    return link?.via === 'direct' && !link.isDirectAlive ? undefined : link?.via
  }
}
