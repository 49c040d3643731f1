// Keeps `room.host` up to date. The *host* is the member that has been connected for the longest
// time, preferably one that may send, and its *term* is the time at which it connected. This class
// reports each member's time to protocol/core/room/host-election.ts, and turns the result into the
// object for the application.
//
// The election hears of a lost socket in three ways:
//
//   interrupted   We have lost our own socket, and so hear nothing more from the edge.
//   resignation   A member has noticed its own loss, which takes a few seconds, and has withdrawn
//                 as a candidate. It tells the others over its direct links.
//   disconnected  The edge has noticed a member's loss. That takes about five seconds if a link is
//                 waiting for the host and so has it probed, and otherwise up to 40.

import { isServerUser } from '../../../protocol/core/access/server-user.ts'
import { lacks } from '../../../protocol/core/room/client/member-access.ts'
import { type KnownMember, NOT_CONNECTED } from '../../../protocol/core/room/client/roster.ts'
import { type ElectionInput, HostElection } from '../../../protocol/core/room/host-election.ts'
import { DENIED } from '../../../protocol/core/wire/frame-registry.ts'
import type { Contact, Fields, RoomHost } from '../api.ts'
import { type Endpoint, toContact } from '../base/endpoint.ts'
import type { RoomConnection } from './room-connection.ts'

interface HostCallbacks {
  onHost(host: RoomHost<Fields>): void
  presenceOf(connectionId: string): Fields
}

export class HostTracker {
  /** Undefined until we have entered the room for the first time. */
  host: RoomHost<Fields> | undefined
  /** When our latest socket connected, by the edge's clock. */
  connectedAtMs = NOT_CONNECTED
  readonly #connection: RoomConnection
  readonly #self: { readonly endpoint: Endpoint }
  readonly #callbacks: HostCallbacks
  readonly #election = new HostElection()

  constructor(
    connection: RoomConnection,
    self: { readonly endpoint: Endpoint },
    callbacks: HostCallbacks,
  ) {
    this.#connection = connection
    this.#self = self
    this.#callbacks = callbacks
  }

  /** The edge reports a member's arrival, lost socket or return. The server is never the host. */
  onMemberChanged({ connectionId, connectedAtMs, access }: KnownMember): void {
    if (!isServerUser(access)) {
      this.#reportConnection(connectionId, connectedAtMs)
    }
  }

  onMemberLeft({ connectionId }: KnownMember): void {
    // When our own connection ends, all members depart, which must not make us the host.
    if (this.#connection.machine.state !== 'ended') {
      this.#dispatch({ kind: 'disconnected', member: connectionId })
    }
  }

  /** `term` says which of its sockets the member has lost, in case it has reconnected since. */
  onResigned(connectionId: string, term: number): void {
    this.#dispatch({ kind: 'resignation', member: connectionId, term })
  }

  /** Called when we have entered the room, also after a reconnect. We are a candidate too. */
  onSelfEntered(): void {
    this.connectedAtMs = this.#connection.machine.welcome?.joinedAtMs ?? NOT_CONNECTED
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
    return this.#self.endpoint.connectionId
  }

  #reportConnection(connectionId: string, connectedAtMs: number): void {
    if (connectedAtMs === NOT_CONNECTED) {
      this.#dispatch({ kind: 'disconnected', member: connectionId })
    } else {
      const access = this.#connection.machine.roster.access.get(connectionId)
      const isReadOnly = lacks({ access }, DENIED.send)
      this.#dispatch({ kind: 'connected', member: connectionId, term: connectedAtMs, isReadOnly })
    }
  }

  /** Feeds the election, and replaces `host` at once if it has chosen a new one. */
  #dispatch(input: ElectionInput): void {
    for (const { member: connectionId, term } of this.#election.receive(input)) {
      const { roster } = this.#connection.machine
      const isSelf = connectionId === this.#ownConnectionId
      const elected = isSelf ? this.#self.endpoint : roster.get(connectionId)

      // The elected member may have just left the edge's list of members. We skip it then, because
      // `onMemberLeft` is about to be called for it, and causes another election.
      if (elected !== undefined) {
        this.#connection.hostId = connectionId
        // The public type also has the fields that the application has declared for its users.
        const contact = toContact(elected) as Pick<RoomHost, keyof Contact>
        this.#setHost({ ...contact, connectionId, isSelf, isServer: isServerUser(contact), term })
      }
    }
  }

  #setHost(fields: Omit<RoomHost, 'presence'>): void {
    const callbacks = this.#callbacks
    this.host = {
      ...fields,
      // This is read on demand, so that a change of presence does not cause a `host` event.
      get presence() {
        return callbacks.presenceOf(fields.connectionId)
      },
    }

    callbacks.onHost(this.host)
  }
}
