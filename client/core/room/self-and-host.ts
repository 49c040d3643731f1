// Provides `room.self` and `room.host` for room-view.ts. Both are snapshots that are replaced when
// they change, so that React detects the change.
//
// The *host* is the member that has been connected for the longest time. This class reports each
// member's connection time to protocol/core/room/host-election.ts, which chooses the host and its
// *term*, a number that grows with each new host.

import type { KnownMember } from '../../../protocol/core/room/client/roster.ts'
import { type ElectionInput, HostElection } from '../../../protocol/core/room/host-election.ts'
import type { Fields, Room, RoomHost } from '../api.ts'
import { type Endpoint, isServerUser } from '../base/endpoint.ts'
import type { Identity } from '../identity/identity.ts'
import type { RoomConnection } from './room-connection.ts'

/** The `connectedAtMs` with which the election is told that a member has no socket. */
const NOT_CONNECTED = 0

type Host = Room<Fields>['host']
type Self = Room<Fields>['self']

interface HostCallbacks {
  onHost(host: Host): void
  presenceOf(member: string): Fields
}

export class SelfAndHost {
  /** Undefined until we have entered the room for the first time. */
  host: Host | undefined
  /** Our own term, from the last time that we entered the room. */
  term = NOT_CONNECTED
  readonly #connection: RoomConnection
  readonly #identity: Identity
  readonly #callbacks: HostCallbacks
  readonly #election = new HostElection()
  #self: Self | undefined

  constructor(connection: RoomConnection, identity: Identity, callbacks: HostCallbacks) {
    this.#connection = connection
    this.#identity = identity
    this.#callbacks = callbacks
  }

  get endpoint(): Endpoint {
    const { id, connectionId } = this.#identity
    return { id, connectionId, access: this.#connection.machine.roster.access.get(connectionId) }
  }

  self(presence: Fields): Self {
    const { id, connectionId, access } = this.endpoint
    const { userId, claims } = access ?? {}

    const last = this.#self
    const isUnchanged =
      last?.presence === presence && last.userId === userId && last.claims === claims
    if (isUnchanged) {
      return last
    }

    this.#self = { id, connectionId, userId, claims, presence } as Self
    return this.#self
  }

  /** Called when a member arrives, loses its socket, or returns. The server is never the host. */
  update({ connectionId, connectedAtMs, access }: KnownMember): void {
    if (!isServerUser(access)) {
      this.#reportTerm(connectionId, connectedAtMs)
    }
  }

  departed({ connectionId }: KnownMember): void {
    // When our own connection ends, all members depart, which must not make us the host.
    if (this.#connection.machine.state !== 'ended') {
      this.#reportTerm(connectionId, NOT_CONNECTED)
    }
  }

  /** Called when we have entered the room, also after a reconnect. We are a candidate too. */
  entered(): void {
    this.term = this.#connection.machine.self?.connectedAtMs ?? NOT_CONNECTED
    this.#reportTerm(this.#identity.connectionId, this.term)
    this.#dispatch({ kind: 'entered' })
  }

  /** Called when a member tells us that it has lost its socket. */
  resigned(member: string, term: number): void {
    this.#dispatch({ kind: 'resignation', member, term })
  }

  /**
   * Called when we have lost our socket. We resign at once, and so choose the same successor as the
   * other members will. If there is none, we only clear `isSelf`.
   */
  interrupted(): void {
    this.#dispatch({ kind: 'interrupted' })
    this.resigned(this.#identity.connectionId, this.term)

    if (this.host?.isSelf) {
      this.#publish({ ...this.host, isSelf: false })
    }
  }

  /** The presence is read on demand, because a host that moves is not a new host. */
  #publish(fields: Omit<RoomHost, 'presence'>): void {
    const callbacks = this.#callbacks
    this.host = {
      ...fields,
      get presence() {
        return callbacks.presenceOf(fields.connectionId)
      },
    } as Host

    callbacks.onHost(this.host)
  }

  #reportTerm(member: string, term: number): void {
    this.#dispatch(
      term === NOT_CONNECTED
        ? { kind: 'disconnected', member }
        : { kind: 'connected', member, term },
    )
  }

  /** Feeds the election, and publishes the new host if it has chosen one. */
  #dispatch(input: ElectionInput): void {
    for (const { member, term } of this.#election.receive(input)) {
      const isSelf = member === this.#identity.connectionId
      const elected = isSelf ? this.endpoint : this.#connection.machine.roster.get(member)

      // The elected member may have just left the edge's list of members. We skip it then, because
      // `departed` is about to be called for it, and causes another election.
      if (elected !== undefined) {
        const { id, access } = elected
        this.#publish({ id, userId: access?.userId, connectionId: member, term, isSelf })
      }
    }
  }
}
