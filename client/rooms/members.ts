// Who is in a room, as the application sees it: `room.peers`, `room.self` and `room.host`.
// app-room.ts keeps them up to date.

import { isServerUser } from '../../protocol/core/access/server-user.ts'
import type { Priority } from '../../protocol/core/base/containers/priority-queue.ts'
import { withPresence } from '../../protocol/core/channels/messages.ts'
import { DENIED } from '../../protocol/core/wire/frame-registry.ts'
import {
  type KnownMember,
  lacks,
  type MemberAccess,
  NOT_CONNECTED,
} from '../../protocol/rooms/client/roster.ts'
import { type ElectionInput, HostElection } from '../../protocol/rooms/host-election.ts'
import type { MembershipMachine } from '../../protocol/rooms/membership/machine.ts'
import type {
  Contact,
  Fields,
  HandleState,
  PeerState,
  ReadyRoom,
  RoomEvents,
  RoomHost,
  RoomPeer,
  To,
  Via,
} from '../core/api.ts'
import { belongsTo, type Endpoint, parseRecipient, toContact } from '../core/base/endpoint.ts'
import type { SharedResource } from '../core/base/handles.ts'
import { mergePresence } from '../core/base/presence.ts'
import type { IncomingItem } from '../core/channels/admit-content.ts'
import type { RoomConnection } from './room-connection.ts'
import type { RoomServices } from './room-services.ts'

/** The application's room (app-room.ts). */
interface MembersRoom {
  readonly peering: RoomServices
  readonly connection: RoomConnection
  readonly shared: SharedResource<RoomEvents<Fields>>
  readonly state: HandleState
  readonly self: OwnMember
  readonly members: MemberList
}

// ---- the other members --------------------------------------------------------------------------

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

/**
 * The application's events lag behind the room, so two facts about a member are independent. It is
 * *current* from its arrival until its departure, and *listed* from its `join` event until its
 * `leave` event. Its entry outlasts both, until its last messages have been delivered.
 */
export class MemberList {
  readonly #peering: RoomServices
  readonly #membership: MembershipMachine<IncomingItem>
  /** By connection id. The listed ones are in the order of their `join` events. */
  readonly #entries = new Map<string, MemberEntry>()
  #cachedPeers: readonly RoomPeer<Fields>[] | undefined

  constructor(peering: RoomServices, membership: MembershipMachine<IncomingItem>) {
    this.#peering = peering
    this.#membership = membership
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
    return this.#entries.has(connectionId) && this.#membership.has(connectionId)
  }

  /** A member without a socket can still be reached directly, or through another member. */
  isReachable(member: KnownMember): boolean {
    const link = this.#peering.links.findByEndpoint(member)
    const hasSocket = member.attendance === 'present'
    const isForwardedByMember = link?.hasConfirmedCircuit === true

    return hasSocket || link?.isDirectAlive || isForwardedByMember
  }

  /** Returns the members that `to` names. If it names a tab that has left, no other stands in. */
  find(to: To): readonly KnownMember[] {
    const { connectionId } = parseRecipient(to)
    if (connectionId === undefined) {
      return this.current.filter((member) => belongsTo(member, to))
    }

    const entry = this.isCurrent(connectionId) ? this.entryOf(connectionId) : undefined
    return entry !== undefined && belongsTo(entry.member, to) ? [entry.member] : []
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
    const link = this.#peering.links.findByEndpoint(member)

    // If no relay is available, a link keeps using an unresponsive direct path. Report the peer as
    // unreachable in that case.
    return link?.via === 'direct' && !link.isDirectAlive ? undefined : link?.via
  }
}

// ---- this client --------------------------------------------------------------------------------

/** What the application sees as `room.self`. */
type Snapshot = ReadyRoom<Fields>['self']

/** `room.everyone` lists us beside our peers, so our state must have the same names as theirs. */
const PEER_STATES = {
  loading: 'reconnecting',
  online: 'connected',
  offline: 'reconnecting',
  closed: 'closed',
} as const

interface PreparedMessage {
  /** The message, with our presence if a recipient may lack it. */
  readonly bytes: Uint8Array
  /** Call this when the message has been sent successfully. */
  confirm(): void
}

/**
 * This client as a member: its ids, its user and its presence.
 *
 * A member must see our current presence before our next message, but presence updates travel
 * separately and may be slower. So our messages carry the presence too, until one of them has been
 * sent successfully. Later messages of the same priority cannot overtake that one.
 */
export class OwnMember {
  presence: Fields = {}
  /** Increases with each change, so that members can ignore an outdated presence. */
  presenceVersion = 0
  readonly #room: MembersRoom
  #membersWithOurPresence = new WeakSet<KnownMember>()
  #snapshot: Snapshot | undefined

  constructor(room: MembersRoom) {
    this.#room = room
  }

  get endpoint(): Endpoint {
    const { peering, connection } = this.#room
    const { id, connectionId } = peering.parts.identity
    return { id, connectionId, access: connection.machine.roster.access.get(connectionId) }
  }

  /** The value of `room.self`. It is a new object only after a change, so that React detects it. */
  get snapshot(): Snapshot {
    const { presence } = this
    const state = PEER_STATES[this.#room.state]
    const { id, connectionId, access } = this.endpoint
    const { userId, claims } = (access ?? {}) as Omit<Contact, 'id'>

    const last = this.#snapshot
    const isUnchanged =
      last?.presence === presence &&
      last.state === state &&
      last.userId === userId &&
      last.claims === claims
    if (isUnchanged) {
      return last
    }

    const marks = { isSelf: true, isServer: isServerUser(access) }
    this.#snapshot = { id, userId, claims, connectionId, ...marks, state, presence } as Snapshot
    return this.#snapshot
  }

  /** Merges the changes into our presence. This sends nothing. */
  changePresence(changes: Fields): void {
    this.presence = mergePresence(this.presence, changes)
    this.presenceVersion = this.#room.peering.nextUpdateNumber()
    this.markPresenceUnsent()
  }

  /** Makes our next message to each member carry our presence. */
  markPresenceUnsent(): void {
    this.#membersWithOurPresence = new WeakSet()
  }

  /** Adds our presence to a reliable message, unless all recipients are known to have it. */
  attachPresence(
    message: Uint8Array,
    recipients: readonly KnownMember[],
    priority: Priority,
  ): PreparedMessage {
    // `confirm` must add to the set as it is now. If our presence changes while the message is on
    // its way, the set is replaced, and the recipients rightly do not count as having the new one.
    const informed = this.#membersWithOurPresence

    // We keep track only for messages of normal priority, and only while we are connected.
    const isTracked = this.#room.state === 'online' && priority === 'normal'
    const isRedundant = isTracked && recipients.every((member) => informed.has(member))

    return {
      bytes: isRedundant ? message : withPresence(this.presenceVersion, this.presence, message),
      confirm() {
        if (isTracked) {
          for (const member of recipients) {
            informed.add(member)
          }
        }
      },
    }
  }
}

// ---- the host -----------------------------------------------------------------------------------

/**
 * Keeps `room.host` up to date. This reports each member's connection to the election
 * (protocol/rooms/host-election.ts), which hears of a lost socket in three ways:
 *
 * - `interrupted`: we have lost our own socket, and so hear nothing more from the edge.
 * - `resignation`: a member has noticed its own loss, which takes a few seconds, and has withdrawn
 *   as a candidate. It tells the others over its direct links.
 * - `disconnected`: the edge has noticed a member's loss. That takes about five seconds if a link
 *   is waiting for the host and so has it probed, and otherwise up to 40.
 */
export class HostTracker {
  /** Undefined until we have entered the room for the first time. */
  host: RoomHost<Fields> | undefined
  /** When our latest socket connected, by the edge's clock. */
  connectedAtMs = NOT_CONNECTED
  readonly #room: MembersRoom
  readonly #election = new HostElection()

  constructor(room: MembersRoom) {
    this.#room = room
  }

  /** The edge reports a member's arrival, lost socket or return. The server is never the host. */
  onMemberChanged({ connectionId, connectedAtMs, access }: KnownMember): void {
    if (!isServerUser(access)) {
      this.#reportConnection(connectionId, connectedAtMs)
    }
  }

  onMemberLeft({ connectionId }: KnownMember): void {
    // When our own connection ends, all members depart, which must not make us the host.
    if (this.#room.connection.machine.state !== 'ended') {
      this.#dispatch({ kind: 'disconnected', member: connectionId })
    }
  }

  /** `term` says which of its sockets the member has lost, in case it has reconnected since. */
  onResigned(connectionId: string, term: number): void {
    this.#dispatch({ kind: 'resignation', member: connectionId, term })
  }

  /** Called when we have entered the room, also after a reconnect. We are a candidate too. */
  onSelfEntered(): void {
    this.connectedAtMs = this.#room.connection.machine.welcome?.joinedAtMs ?? NOT_CONNECTED
    this.#reportConnection(this.#ownConnectionId, this.connectedAtMs)
    this.#dispatch({ kind: 'entered' })
  }

  /** We resign at once, and so choose the same successor as the other members will. */
  onSocketLost(): void {
    this.#dispatch({ kind: 'interrupted' })
    this.onResigned(this.#ownConnectionId, this.connectedAtMs)

    // If we are still the host after that, there is no successor. `room.host` then keeps naming us.
    // The application must not act as the host while it is offline, so we clear `isSelf`.
    if (this.host?.isSelf) {
      this.#setHost({ ...this.host, isSelf: false })
    }
  }

  get #ownConnectionId(): string {
    return this.#room.self.endpoint.connectionId
  }

  #reportConnection(connectionId: string, connectedAtMs: number): void {
    if (connectedAtMs === NOT_CONNECTED) {
      this.#dispatch({ kind: 'disconnected', member: connectionId })
    } else {
      const access = this.#room.connection.machine.roster.access.get(connectionId)
      const isReadOnly = lacks({ access }, DENIED.send)
      this.#dispatch({ kind: 'connected', member: connectionId, term: connectedAtMs, isReadOnly })
    }
  }

  /** Feeds the election, and replaces `host` at once if it has chosen a new one. */
  #dispatch(input: ElectionInput): void {
    for (const { member: connectionId, term } of this.#election.receive(input)) {
      const { connection, self } = this.#room
      const isSelf = connectionId === this.#ownConnectionId
      const elected = isSelf ? self.endpoint : connection.machine.roster.get(connectionId)

      // The elected member may have just left the roster. We skip it then, because `onMemberLeft`
      // is about to be called for it, and causes another election.
      if (elected !== undefined) {
        connection.hostId = connectionId
        // The public type also has the fields that the application has declared for its users.
        const contact = toContact(elected) as Pick<RoomHost, keyof Contact>
        this.#setHost({ ...contact, connectionId, isSelf, isServer: isServerUser(contact), term })
      }
    }
  }

  #setHost(fields: Omit<RoomHost, 'presence'>): void {
    const room = this.#room
    const { connectionId } = fields
    const isSelf = connectionId === this.#ownConnectionId

    const host = {
      ...fields,
      // This is read on demand, so that a change of presence does not cause a `host` event.
      get presence(): Fields {
        const member = isSelf ? room.self : room.members.entryOf(connectionId)?.snapshot
        return member?.presence ?? {}
      },
    }
    this.host = host

    // A new host is often caused by a join or a leave, and listeners should find `room.peers`
    // already updated. So we emit the event later, unless the host has been replaced by then.
    queueMicrotask(() => {
      if (this.host === host && room.state !== 'closed') {
        room.shared.emit('host', host)
      }
    })
  }
}
