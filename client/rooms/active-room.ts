// A room that this client is in, from the start of the join until its socket has closed. It owns
// the room's connection (room-connection.ts). If the application has joined the room, the
// connection's events also go to a *view* (room-view.ts), which is behind the public `Room`. A room
// that only features have joined has no view.
//
// We have *entered* the room once the edge has listed its members.
// `state` is `loading` until then, alternates between `online` and `offline`, and ends
// as `closed`. `leave()` does not change it until our last messages have been delivered.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { withDeadline } from '../../protocol/core/base/promises.ts'
import { CLOSE_TIMEOUT_MS } from '../../protocol/core/base/timeouts.ts'
import { NO_BYTES } from '../../protocol/core/base/units.ts'
import { SMALL_ROOM_PEERS_MAX } from '../../protocol/core/webrtc/negotiation/limits.ts'
import type { EndReason, RoomEvent, RoomEventOf } from '../../protocol/rooms/client/machine.ts'
import type { KnownMember } from '../../protocol/rooms/client/roster.ts'
import { findParentOfNewcomer } from '../../protocol/rooms/key-tree.ts'
import type { HandleState } from '../core/api.ts'
import { setDeadline } from '../core/base/deadline.ts'
import { type FailureDisplay, loadCode } from '../core/base/lazy-code.ts'
import type { RoomStatus } from '../core/base/status-report.ts'
import { errorForEndReason } from '../core/edge/socket-error.ts'
import type { Monitor } from '../core/extensions.ts'
import type { PeerLink } from '../core/link/peer-link.ts'
import type { ClientServices } from './client-services.ts'
import type { PasswordFilter } from './password-filter.ts'
import { RoomConnection, type RoomConnectionOptions } from './room-connection.ts'
import type { RoomTransport } from './room-transport.ts'

export interface ActiveRoomOwner extends ClientServices {
  /** The client's list of rooms (room-registry.ts), which we keep informed of our life cycle. */
  readonly rooms: {
    readonly all: Set<ActiveRoom>
    markLeaving(room: ActiveRoom, delivered: Promise<void>): void
    markEnded(room: ActiveRoom): void
  }
  readonly monitor?: Monitor<RoomConnection> | undefined
  readonly streams:
    | {
        onDeparted(member: KnownMember, room: string): void
        closeRoom(room: string): Promise<void>
      }
    | undefined
  /** Checks the member's key against its user. This must precede any use of the member's rights. */
  verifyMember(room: RoomConnection, member: KnownMember): void
}

/** The application's side of the room. */
export interface ApplicationView {
  readonly shared: FailureDisplay
  /** Answers the members' requests for keys and lost broadcasts, also while we are leaving. */
  readonly transport: RoomTransport
  /** Receives the events about members and messages, after the links have been updated. */
  onEvent(event: RoomEvent): void
  /** `error` is the cause if the connection has ended although we did not leave the room. */
  stateChanged(state: HandleState, error?: WaypostError): void
  /** An attempt to enter the room, or to return to it, has failed. The connection tries again. */
  onJoinFailed(error: WaypostError): void
  /** The socket has closed for good, so nothing more can be sent. */
  onSocketEnded(error: WaypostError): void
}

/** Without credentials, we join as a guest, who has no presence and does not get the room key. */
export interface ActiveRoomOptions extends Partial<RoomConnectionOptions> {
  readonly password?: string | undefined
}

export class ActiveRoom {
  readonly name: string
  readonly password: string | undefined
  readonly connection: RoomConnection
  /** If false, a feature may close the link to a member although we share this room. */
  keepsLinksInUse = true
  readonly #credentials: Uint8Array
  readonly #owner: ActiveRoomOwner
  #state: HandleState = 'loading'
  /** Set by `leave()`. Resolves when our last messages have been delivered. */
  #leaving: Promise<void> | undefined
  /** True if the client has joined a room of this name again while we are leaving. */
  #isReplaced = false
  #view: ApplicationView | undefined
  /** Hides the members that lack our password. Undefined until the password's key is derived. */
  #passwordFilter: PasswordFilter | undefined
  /** Settles when we have entered the room for the first time, or cannot. */
  readonly #entering = Promise.withResolvers<void>()
  /** How many calls of `waitUntilJoined` have not timed out or been aborted. */
  #waitingCalls = 0

  constructor(
    name: string,
    owner: ActiveRoomOwner,
    { password, credentials = NO_BYTES, ...connectionOptions }: ActiveRoomOptions = {},
  ) {
    this.name = name
    this.password = password
    this.#credentials = credentials
    this.#owner = owner

    const { network, identity, edges } = owner.parts
    this.connection = new RoomConnection(
      {
        name,
        network,
        identity,
        edges,
        credentials,
        metadata: NO_BYTES,
        firstJoinWithinMs: Number.POSITIVE_INFINITY,
        onConnecting: () => owner.links.prepareDirect(),
        hearsDirectly: (member) => owner.links.findByEndpoint(member)?.isKnownOnline ?? false,
        ...connectionOptions,
      },
      (event) => this.#onEvent(event),
    )

    owner.rooms.all.add(this)
    this.#entering.promise.catch(() => {}) // `waitUntilJoined` reports the error.
  }

  get state(): HandleState {
    return this.#state
  }

  get view(): ApplicationView | undefined {
    return this.#view
  }

  /** All other endpoints in the room. */
  get members(): readonly KnownMember[] {
    const members = [...this.connection.machine.roster.members()]
    return members.filter((member) => this.#passwordFilter?.isVisible(member) ?? true)
  }

  get status(): RoomStatus {
    const { name, state, members, connection } = this
    return {
      name,
      state,
      peers: members.length,
      waitingBytes: connection.machine.outgoing.waitingBytes,
    }
  }

  // ---- joining ----------------------------------------------------------------------------------

  start(view?: ApplicationView): void {
    this.#view = view
    this.#start().catch((error) => this.#fail(error))
  }

  async #start(): Promise<void> {
    const { connection, password } = this
    const { links, parts } = this.#owner

    // The application's join carries our card, so that a small room's members can send to us at
    // once. That of a persistent identity is too large, and follows over each link.
    if (this.#view !== undefined && !parts.isPersistent) {
      connection.dispatch({ kind: 'setHello', hello: await links.ownKeys.cardFrame('both') })
    }

    // This gives the connection the room's address, our proof of the password, and its filter.
    if (password !== undefined) {
      const options = { retryWhile: () => this.#leaving === undefined, shownOn: this.#view?.shared }
      const code = await loadCode(() => import('./password-filter.ts'), options)
      this.#passwordFilter = await code.protectRoom(
        { password, connection },
        this.#credentials,
        this.#owner,
      )
    }

    connection.dispatch({ kind: 'start' })
  }

  /** Gives up before we have entered the room. */
  #fail(error: WaypostError): void {
    this.#entering.reject(error)
    void this.leave()
    this.#setState('closed', error)
  }

  /**
   * Resolves when we have entered the room, for a feature. Each caller has its own timeout and
   * signal. If all of them give up first, we leave, unless the application is in the room too.
   */
  waitUntilJoined(signal: AbortSignal | undefined, timeoutMs: number): Promise<void> {
    const { promise, resolve, reject } = Promise.withResolvers<void>()
    this.#waitingCalls++

    const cancelDeadline = setDeadline({ timeoutMs, signal }, (reason) => {
      const message = `joining '${this.name}' was aborted`
      const isAborted = reason === 'aborted'
      reject(
        isAborted
          ? new WaypostError(reason, message, { cause: signal?.reason })
          : this.timeoutError(timeoutMs),
      )

      this.#waitingCalls--
      if (this.#waitingCalls === 0 && this.#state === 'loading' && this.#view === undefined) {
        void this.leave()
      }
    })

    void this.#entering.promise.then(resolve, reject).finally(cancelDeadline)
    return promise
  }

  /** A join that has timed out was held up either by its password or by the edge. */
  timeoutError(timeoutMs: number): WaypostError {
    const { disconnectCause, edge } = this.connection

    // We contact the edge only after deriving the password's key. If that left it less than half of
    // the time, we blame the derivation, unless the socket is known to have failed.
    const msSinceKey = this.#passwordFilter?.ageMs ?? 0
    const wasKeyLate = this.password !== undefined && msSinceKey < timeoutMs / 2
    if (wasKeyLate && !disconnectCause) {
      return new WaypostError('timeout', `preparing the password of '${this.name}' took too long`)
    }

    return errorForEndReason('unreachable', this.name, disconnectCause, edge)
  }

  // ---- leaving ----------------------------------------------------------------------------------

  /**
   * Leaves the room once our last messages have been delivered, or after one second at the latest.
   * `sending` is further work for which the socket must stay open, such as a closing client's
   * notices that its streams have ended.
   */
  leave(sending?: Promise<unknown>): Promise<void> {
    if (this.#leaving === undefined) {
      this.#leaving = this.#leave(sending)
      this.#owner.rooms.markLeaving(this, this.#leaving)
    }

    return this.#leaving
  }

  /** Called when the client joins the same room again while we are leaving. */
  markReplaced(): void {
    this.#isReplaced = true
    this.#leaveNowIfReplacedAndOffline()
  }

  /**
   * A replaced room may finish leaving on the socket that it has. Without one it leaves at once,
   * because reconnecting would make the edge close the socket of the room that has replaced it.
   */
  #leaveNowIfReplacedAndOffline(): void {
    const hasSocket = this.connection.machine.state === 'joined'
    if (this.#isReplaced && !hasSocket) {
      this.connection.dispatch({ kind: 'leave' })
    }
  }

  async #leave(sending?: Promise<unknown>): Promise<void> {
    // With nothing to deliver, we leave at once. Otherwise we wait, and a timeout is no error.
    if (this.#view !== undefined || sending !== undefined) {
      await withDeadline(Promise.all([sending, this.#closeStreams()]), CLOSE_TIMEOUT_MS, () => {})
    }

    this.#owner.monitor?.beforeLeaving(this.connection)
    this.connection.dispatch({ kind: 'leave' })
  }

  /** Streams belong to the application's channels, so a room without a view has none. */
  #closeStreams(): Promise<void> | undefined {
    return this.#view === undefined ? undefined : this.#owner.streams?.closeRoom(this.name)
  }

  // ---- events of the connection -----------------------------------------------------------------

  #onEvent(event: RoomEvent): void {
    switch (event.kind) {
      case 'entered':
        return this.#onEntered(event)
      case 'interrupted':
        return this.#onInterrupted()
      case 'ended':
        return this.#onEnded(event.reason)
      case 'drop':
        return this.#owner.dropped(event.reason)
      default:
        this.#updateLinks(event)
        return this.#view?.onEvent(event)
    }
  }

  /** Passes an event on to the client's links, which all of its rooms share. */
  #updateLinks(event: RoomEvent): void {
    const { connection } = this
    const owner = this.#owner
    const { links } = owner

    switch (event.kind) {
      case 'arrived': {
        const { member, hello } = event
        owner.verifyMember(connection, member)
        const link = links.arrived(connection, connection.createRelay(member))

        // This delivers the messages that came early, so the link must know the sender's rights.
        if (this.#view !== undefined) {
          link.reveal()
        }

        if (hello !== undefined) {
          link.reportKeys()
          link.receiveRelayed(connection, hello.slice())
        }

        // We can send to a newcomer first, so it is we who offer it a direct connection.
        const isNewcomer = this.#state !== 'loading' && member.credentials.length > 0
        return isNewcomer && this.#connectsEveryone ? link.connect() : undefined
      }

      case 'departed':
        owner.streams?.onDeparted(event.member, this.name)
        return links.departed(connection, event.member, event.departure)

      // Messages may still be waiting for its return.
      case 'revoked':
        return links.findByEndpoint(event.endpoint)?.withdraw(this.name)

      case 'entryChanged':
        return owner.verifyMember(connection, event.member)

      case 'reachChanged':
        return links.findByEndpoint(event.member)?.refreshRelay(connection)

      case 'received':
        if (event.frameKind === 'relay') {
          links.findByEndpoint(event.member)?.receiveRelayed(connection, event.payload)
        }
    }
  }

  get #connectsEveryone(): boolean {
    return this.#view !== undefined && this.connection.machine.roster.size < SMALL_ROOM_PEERS_MAX
  }

  get #links(): PeerLink[] {
    return this.members.flatMap((member) => this.#owner.links.findByEndpoint(member) ?? [])
  }

  #onEntered({ isRejoin, isHelloSent }: RoomEventOf<'entered'>): void {
    if (!isRejoin && this.#connectsEveryone) {
      for (const link of this.#links) {
        link.awaitOffer()

        if (isHelloSent) {
          link.reportKeys()
        }
      }
    } else if (isHelloSent) {
      // In a large room, only our parent in the key tree has been shown our card.
      const parent = findParentOfNewcomer(this.members)
      const link = parent && this.#owner.links.findByEndpoint(parent)
      link?.reportKeys()
    }

    this.#owner.monitor?.roomEntered(this.name)
    this.#setState('online')
    this.#entering.resolve()
  }

  #onInterrupted(): void {
    this.#leaveNowIfReplacedAndOffline()

    for (const link of this.#links) {
      link.refreshRelay(this.connection)
    }

    if (this.#state === 'online') {
      this.#setState('offline')
    } else {
      // We had not entered yet, so the state stays the same. The view must still learn that the
      // members listed so far are out of reach.
      for (const member of this.members) {
        this.#view?.onEvent({ kind: 'reachChanged', member })
      }

      const { disconnectCause, edge } = this.connection
      this.#view?.onJoinFailed(errorForEndReason('unreachable', this.name, disconnectCause, edge))
    }
  }

  #setState(state: HandleState, error?: WaypostError): void {
    if (this.#state === state) {
      return
    }

    this.#state = state
    this.#view?.stateChanged(state, error)
  }

  #onEnded(endReason: EndReason): void {
    // If our own later join has replaced the socket, we have simply left.
    const reason = this.#isReplaced && endReason === 'superseded' ? 'left' : endReason
    const error = errorForEndReason(
      reason,
      this.name,
      this.connection.disconnectCause,
      this.connection.edge,
    )

    this.#entering.reject(error)
    this.#view?.onSocketEnded(error)
    this.#setState('closed', reason === 'left' ? undefined : error)

    // The room has ended without `leave`, which would have closed its streams.
    if (this.#leaving === undefined) {
      void this.#closeStreams()
    }

    this.#owner.rooms.markEnded(this)
  }
}
