// A room that this client is in, from the start of the join until its socket has closed. It owns
// the room's connection (room-connection.ts), and gives each member that appears there a link.
//
// If the application has joined the room, its events also go to a *view* (room-view.ts), which is
// behind the public `Room`. A room that only features have joined has no view.
//
// `state` goes from `connecting` to `connected`, alternates with `reconnecting`, and ends as
// `closed`. In any state we may also be *leaving*, while our last messages are being delivered.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { isReservedName } from '../../../protocol/core/base/names.ts'
import { withDeadline } from '../../../protocol/core/base/promises.ts'
import { CLOSE_TIMEOUT_MS } from '../../../protocol/core/base/timeouts.ts'
import { NO_BYTES } from '../../../protocol/core/base/units.ts'
import type {
  EndReason,
  RoomEvent,
  RoomEventOf,
} from '../../../protocol/core/room/client/machine.ts'
import type { KnownMember } from '../../../protocol/core/room/client/roster.ts'
import { hasPasswordProof } from '../../../protocol/core/room/key/credentials.ts'
import type { Hello } from '../../../protocol/core/session/handshake/hello.ts'
import type { HandleState } from '../api.ts'
import { setDeadline } from '../base/deadline.ts'
import type { Endpoint } from '../base/endpoint.ts'
import { loadCode } from '../base/lazy-code.ts'
import type { RoomStatus } from '../base/status-report.ts'
import { errorForEndReason } from '../edge/socket-error.ts'
import type { PeerLink } from '../link/peer-link.ts'
import type { ClientServices } from './client-services.ts'
import type { Membership } from './key-session-types.ts'
import { slowPasswordError, wrongPasswordError } from './password-errors.ts'
import type { PasswordFilter } from './password-filter.ts'
import { RoomConnection, type RoomConnectionOptions } from './room-connection.ts'

export interface ActiveRoomOwner extends ClientServices {
  /** The client's list of rooms (room-registry.ts), which we keep informed of our life cycle. */
  readonly rooms: {
    readonly all: Set<ActiveRoom>
    markLeaving(room: ActiveRoom, delivered: Promise<void>): void
    markEnded(room: ActiveRoom): void
  }
  /** Checks the member's key against its user. This must precede any use of its access. */
  verifyMember(room: RoomConnection, member: KnownMember): void
  readonly streams:
    | { closeRoom(room: string): Promise<void>; failAll(link: PeerLink): void }
    | undefined
}

/** The application's side of the room. */
export interface ApplicationView {
  /** Resolves when the members that were in the room before us are listed. */
  readonly ready: Promise<void>
  /** Receives the events about members and messages, after the links have been updated. */
  onEvent(event: RoomEvent): void
  /** If the room closed although we did not leave it, `error` is the cause. */
  stateChanged(state: HandleState, error?: WaypostError): void
  /** The socket has closed for good, so nothing more can be sent. */
  stopSending(error: WaypostError): void
  /** Receives a member's request for the room's key, or its answer to ours. */
  receiveKeyMessage(from: Endpoint, message: Uint8Array): void
}

/** Without credentials, we join as a guest, who has no presence and does not get the room key. */
export interface ActiveRoomOptions extends Partial<RoomConnectionOptions> {
  readonly password?: string | undefined
}

interface Leaving {
  readonly finished: Promise<void>
  /** True if the client has joined a room of this name again in the meantime. */
  isReplaced?: boolean
}

export class ActiveRoom {
  readonly name: string
  readonly password: string | undefined
  readonly connection: RoomConnection
  /** If false, a feature may close the link to a member although we share this room. */
  keepsLinksInUse = true
  readonly #credentials: Uint8Array
  readonly #owner: ActiveRoomOwner
  #state: HandleState = 'connecting'
  #leaving: Leaving | undefined
  #view: ApplicationView | undefined
  /** Hides the members that lack our password. Undefined until the password's key is derived. */
  #passwordFilter: PasswordFilter | undefined
  /** Settles when we have entered the room for the first time, or cannot. */
  readonly #entering = Promise.withResolvers<void>()
  /** Number of `join()` calls that are waiting for that. */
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
        ...connectionOptions,
      },
      (event) => this.#onEvent(event),
    )

    owner.rooms.all.add(this)
    this.#entering.promise.catch(() => {}) // The error is reported to each caller of `wait()`.
  }

  get state(): HandleState {
    return this.#state
  }

  get view(): ApplicationView | undefined {
    return this.#view
  }

  get membership(): Membership {
    return this.#passwordFilter?.membership ?? { name: this.name, credentials: this.#credentials }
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

  /** Starts joining. A `hello` is our first handshake message, which then travels with the join. */
  start(view?: ApplicationView, hello?: Promise<Hello>): void {
    this.#view = view

    if (this.password === undefined) {
      void this.connection.start(hello)
    } else {
      this.#startWithPassword().catch((error) => this.fail(error))
    }
  }

  async #startWithPassword(): Promise<void> {
    const code = await loadCode(() => import('./password-filter.ts'))
    this.#passwordFilter = await code.protectRoom(this, this.#owner)
    await this.connection.start()
  }

  /** Abandons the join with the given error. */
  fail(error: unknown): void {
    this.#entering.reject(error)
    this.#setState('closed')
    void this.leave()
  }

  /**
   * Resolves when we are in the room. Each caller has its own timeout and signal, and the join is
   * cancelled once no caller is waiting.
   */
  wait(signal: AbortSignal | undefined, timeoutMs: number): Promise<void> {
    const { promise, resolve, reject } = Promise.withResolvers<void>()
    this.#waitingCalls++

    const cancelDeadline = setDeadline({ timeoutMs, signal }, (reason) => {
      if (reason === 'timeout' && this.#state === 'connected') {
        // We are in the room, and were only waiting for the presence of some members. They will
        // cause `join` events instead.
        resolve()
      } else if (reason === 'timeout') {
        reject(this.#timeoutError(timeoutMs))
      } else {
        const message = `joining '${this.name}' was aborted`
        reject(new WaypostError(reason, message, { cause: signal?.reason }))
      }

      this.#waitingCalls--

      if (this.#waitingCalls === 0 && this.#state === 'connecting') {
        void this.leave()
      }
    })

    void this.#entering.promise
      .then(() => this.#view?.ready)
      .then(resolve, reject)
      .finally(cancelDeadline)

    return promise
  }

  /** A join that has timed out was held up either by its password or by the edge. */
  #timeoutError(timeoutMs: number): WaypostError {
    const { problem, edge } = this.connection
    const isPreparingPassword = this.password !== undefined && this.#passwordFilter === undefined
    if (isPreparingPassword && !problem) {
      return slowPasswordError(this.name)
    }

    const passwordError = this.#passwordFilter?.explainTimeout(timeoutMs)
    return passwordError ?? errorForEndReason('unreachable', this.name, problem, edge)
  }

  // ---- leaving ----------------------------------------------------------------------------------

  /**
   * Leaves the room once our last messages have been delivered and `sending` has settled, or after
   * one second at the latest.
   */
  leave(sending?: Promise<unknown>): Promise<void> {
    if (this.#leaving === undefined) {
      this.#leaving = { finished: this.#leave(sending) }
      this.#owner.rooms.markLeaving(this, this.#leaving.finished)
    }

    return this.#leaving.finished
  }

  /** Called when the client joins the same room again while we are leaving. */
  markReplaced(): void {
    if (this.#leaving !== undefined) {
      this.#leaving.isReplaced = true
    }

    this.#avoidReconnectingIfReplaced()
  }

  /** If we reconnected, the edge would close the socket of the room that has replaced us. */
  #avoidReconnectingIfReplaced(): void {
    if (this.#leaving?.isReplaced && this.connection.machine.state !== 'joined') {
      this.connection.dispatch({ kind: 'leave' })
    }
  }

  async #leave(sending?: Promise<unknown>): Promise<void> {
    if (this.#view !== undefined || sending !== undefined) {
      await withDeadline(Promise.all([sending, this.#closeStreams()]), CLOSE_TIMEOUT_MS, () => {})
    }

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

  #updateLinks(event: RoomEvent): void {
    switch (event.kind) {
      case 'arrived':
        return this.#onArrived(event)
      case 'departed':
        return this.#onDeparted(event)
      case 'entryChanged':
        return this.#owner.verifyMember(this.connection, event.member)
      case 'returned':
      case 'reachChanged':
        return this.#owner.links.onReachChanged(event.member.connectionId)
      case 'received':
        return this.#onReceived(event)
    }
  }

  #onEntered({ isRejoin }: RoomEventOf<'entered'>): void {
    const isFirstJoinWithoutPassword = !isRejoin && this.password === undefined
    if (isFirstJoinWithoutPassword && this.#needsPassword()) {
      return this.fail(wrongPasswordError(this.name))
    }

    const { links } = this.#owner
    links.refreshPaths()
    if (!isRejoin && this.#view !== undefined) {
      links.connectIfSmallRoom(this.members)
    }

    this.#setState('connected')
    this.#entering.resolve()
  }

  /**
   * Called when we have joined without a password, to find out whether the room has one. It counts
   * as protected only if every member has a password, and at least one of them is connected.
   * Otherwise a single member could lock an open room. The rooms of features have no password.
   */
  #needsPassword(): boolean {
    const { members } = this
    return (
      !isReservedName(this.name) &&
      members.some(({ attendance }) => attendance === 'present') &&
      members.every(({ credentials }) => hasPasswordProof(credentials))
    )
  }

  #onInterrupted(): void {
    this.#avoidReconnectingIfReplaced()
    this.#owner.links.refreshPaths()

    if (this.#state === 'connected') {
      this.#setState('reconnecting')
    } else {
      // We had not finished entering, so the room's state does not change. The view must still
      // learn that the members listed so far are out of reach.
      for (const member of this.members) {
        this.#view?.onEvent({ kind: 'reachChanged', member })
      }
    }
  }

  #onArrived({ member, hello }: RoomEventOf<'arrived'>): void {
    this.#owner.verifyMember(this.connection, member)

    const isVisible = this.#view !== undefined
    const link = this.#owner.links.arrived(this.connection, member, isVisible)
    if (hello !== undefined) {
      link.receiveHello(this.connection, hello)
    }
  }

  #onDeparted({ member, departure }: RoomEventOf<'departed'>): void {
    this.#owner.links.departed(this.connection, member, departure)
  }

  #onReceived({ frameKind, member, payload }: RoomEventOf<'received'>): void {
    const link = this.#owner.links.all.get(member.connectionId)
    if (frameKind === 'relay') {
      link?.receiveRelayed(this.connection, payload)
    } else if (frameKind === 'signal') {
      link?.receiveSignal(payload)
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
    const reason = this.#leaving?.isReplaced && endReason === 'superseded' ? 'left' : endReason
    const error = errorForEndReason(
      reason,
      this.name,
      this.connection.problem,
      this.connection.edge,
    )

    this.#entering.reject(error)
    this.#view?.stopSending(error)
    this.#setState('closed', reason === 'left' ? undefined : error)

    // The room has ended without `leave`, which would have closed its streams.
    if (this.#leaving === undefined) {
      void this.#closeStreams()
    }

    this.#owner.rooms.markEnded(this)
  }
}
