// Provides `room.self` and `room.host` for room-view.ts. Both are snapshots that are replaced when
// they change, so that React detects the change.
//
// The *host* is the member that has been connected for the longest time. This class reports each
// member's connection time to protocol/core/room/host-election.ts, which chooses the host and its
// *term*, a number that grows with each new host.

import type { KnownMember } from '../../../protocol/core/room/client/roster.ts'
import { type ElectionInput, HostElection } from '../../../protocol/core/room/host-election.ts'
import type { Fields, RoomHost, RoomSelf } from '../api.ts'
import { type Endpoint, isServerUser } from '../base/types.ts'
import type { Identity } from '../identity/identity.ts'
import type { RoomConnection } from './room-connection.ts'

/** The `connectedAtMs` with which the election is told that a member has no socket. */
const NOT_CONNECTED = 0

export class SelfAndHost {
  /** Until we have entered the room, which is before `join()` resolves, this is a placeholder. */
  host: RoomHost
  readonly #connection: RoomConnection
  readonly #identity: Identity
  readonly #onHost: (host: RoomHost) => void
  readonly #election = new HostElection()
  #self: RoomSelf<Fields> | undefined

  constructor(connection: RoomConnection, identity: Identity, onHost: (host: RoomHost) => void) {
    this.#connection = connection
    this.#identity = identity
    this.#onHost = onHost
    this.host = { id: identity.id, connectionId: identity.connectionId, term: 0, isSelf: true }
  }

  get endpoint(): Endpoint {
    const { id, connectionId } = this.#identity
    return { id, connectionId, access: this.#connection.machine.roster.access.get(connectionId) }
  }

  self(presence: Fields): RoomSelf<Fields> {
    const { id, connectionId, access } = this.endpoint
    const { userId, claims } = access ?? {}

    const last = this.#self
    const isUnchanged =
      last?.presence === presence && last.userId === userId && last.claims === claims
    if (isUnchanged) {
      return last
    }

    this.#self = { id, connectionId, userId, claims: claims as RoomSelf['claims'], presence }
    return this.#self
  }

  /** Called when a member arrives, loses its socket, or returns. The server is never the host. */
  update({ connectionId, connectedAtMs, access }: KnownMember): void {
    if (!isServerUser(access)) {
      this.#dispatch({ kind: 'member', member: connectionId, connectedAtMs })
    }
  }

  departed({ connectionId }: KnownMember): void {
    // When our own connection ends, all members depart, which must not make us the host.
    if (this.#connection.machine.state !== 'ended') {
      this.#dispatch({ kind: 'member', member: connectionId, connectedAtMs: NOT_CONNECTED })
    }
  }

  /** Called when we have entered the room, also after a reconnect. We are a candidate too. */
  entered(): void {
    const connectedAtMs = this.#connection.machine.self?.connectedAtMs ?? NOT_CONNECTED
    this.#dispatch({ kind: 'member', member: this.#identity.connectionId, connectedAtMs })
    this.#dispatch({ kind: 'entered' })

    // `interrupted` cleared `isSelf` when we lost our socket. If we are still the host with the
    // same term, the election reports no change, so we have to set it again ourselves.
    if (this.host.connectionId === this.#identity.connectionId && !this.host.isSelf) {
      this.#publish({ ...this.host, isSelf: true })
    }
  }

  /**
   * Called when we have lost our socket. If we are the host, we clear `isSelf` at once, because the
   * other members will choose a new host as soon as they notice.
   */
  interrupted(): void {
    this.#dispatch({ kind: 'interrupted' })

    if (this.host.isSelf) {
      this.#publish({ ...this.host, isSelf: false })
    }
  }

  #publish(host: RoomHost): void {
    this.host = host
    this.#onHost(host)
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
