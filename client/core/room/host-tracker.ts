// Keeps `room.host` up to date. The *host* is the member that has been connected for the longest
// time, and its *term* is the time at which it connected. This class reports each member's time to
// protocol/core/room/host-election.ts, and turns the result into the object for the application.
//
// A member that loses its socket *resigns*: it withdraws as a candidate, whether or not it is the
// host at the moment.

import { type KnownMember, NOT_CONNECTED } from '../../../protocol/core/room/client/roster.ts'
import { type ElectionInput, HostElection } from '../../../protocol/core/room/host-election.ts'
import type { Fields, RoomHost } from '../api.ts'
import { type Endpoint, isServerUser } from '../base/endpoint.ts'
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

  /** Called when a member arrives, loses its socket, or returns. The server is never the host. */
  onMemberChanged({ connectionId, connectedAtMs, access }: KnownMember): void {
    if (!isServerUser(access)) {
      this.#setCandidate(connectionId, connectedAtMs)
    }
  }

  onMemberLeft({ connectionId }: KnownMember): void {
    // When our own connection ends, all members depart, which must not make us the host.
    if (this.#connection.machine.state !== 'ended') {
      this.#setCandidate(connectionId, NOT_CONNECTED)
    }
  }

  /** `term` says which of its sockets the member has lost, in case it has reconnected since. */
  onResigned(connectionId: string, term: number): void {
    this.#dispatch({ kind: 'resignation', member: connectionId, term })
  }

  /** Called when we have entered the room, also after a reconnect. We are a candidate too. */
  onSelfEntered(): void {
    this.connectedAtMs = this.#connection.machine.self?.connectedAtMs ?? NOT_CONNECTED
    this.#setCandidate(this.#ownConnectionId, this.connectedAtMs)
    this.#dispatch({ kind: 'entered' })
  }

  /** We resign at once, and so choose the same successor as the other members will. */
  onSocketLost(): void {
    this.#dispatch({ kind: 'interrupted' })
    this.onResigned(this.#ownConnectionId, this.connectedAtMs)

    // If we are still the host after that, there is no successor. `room.host` then keeps naming us,
    // but `isSelf` tells the application to act as the host, which it must not do while offline.
    if (this.host?.isSelf) {
      this.#setHost({ ...this.host, isSelf: false })
    }
  }

  get #ownConnectionId(): string {
    return this.#self.endpoint.connectionId
  }

  #setCandidate(connectionId: string, connectedAtMs: number): void {
    if (connectedAtMs === NOT_CONNECTED) {
      this.#dispatch({ kind: 'disconnected', member: connectionId })
    } else {
      this.#dispatch({ kind: 'connected', member: connectionId, term: connectedAtMs })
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
        const { id, access } = elected
        this.#setHost({ id, userId: access?.userId, connectionId, term, isSelf })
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
